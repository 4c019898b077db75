# Builds and tries the files of a release whose checks have passed: see docs/internals/release.md. It publishes nothing.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  artefacts:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.95-bookworm
      # Images are built and tried in namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the results of the checks name earlier commits
          persist-credentials: false
      - run: scripts/bootstrap.sh
      - run: scripts/release.sh --status
      - run: scripts/dependencies.sh advisories
      - run: scripts/artefacts.sh
      - run: scripts/try-package.sh manual notices tarball image
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/release-artefacts/
          if-no-files-found: error
