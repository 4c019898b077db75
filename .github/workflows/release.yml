# Runs the gate of a release, or other checks, and keeps their files: see docs/internals/release.md. It publishes nothing.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:
    inputs:
      checks:
        description: The arguments of scripts/release.sh
        default: gate

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # Images are built and tried in namespaces.
      options: --privileged --init
    env:
      CHECKS: ${{ inputs.checks || 'gate' }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades build earlier releases
          persist-credentials: false
      - run: scripts/lib/bootstrap.sh
      - run: scripts/lint/dependencies.sh advisories
      - run: echo "$CHECKS" | xargs scripts/release.sh
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: release
          path: |
            target/release-artefacts/
            target/release-checks/
