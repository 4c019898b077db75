# The versions of the languages beside Rust. Each `find_*` uses the tool in PATH if it is new enough. Otherwise it
# installs one from conda-forge into target/languages/, and puts that first in PATH: Debian 12 is too old for all of them.
# Source this file after changing to the root of the repository, as prepare.sh does.
# shellcheck shell=bash

PYTHON_VERSION="$(<.python-version)"
GO_VERSION="$(sed -n 's/^go \([0-9]*\.[0-9]*\).*/\1/p' tests/clients/programs/go/go.mod)"
NODE_VERSION=26
MAVEN_VERSION=3.10 MAVEN_PATCH=3
# tests/clients/program.py compiles for this release.
export JAVA_RELEASE=25

find_python() {
    { is_at_least "$PYTHON_VERSION" python3 --version && python3 -c 'import pip' 2>/dev/null; } ||
        use_own "python-$PYTHON_VERSION" from_conda "python=$PYTHON_VERSION" pip
}

find_go() {
    is_at_least "$GO_VERSION" go version || use_own "go-$GO_VERSION" from_conda "go-nocgo>=$GO_VERSION"
}

find_node() {
    { is_at_least "$NODE_VERSION" node --version && command -v npm >/dev/null; } ||
        use_own "node-$NODE_VERSION" from_conda "nodejs=$NODE_VERSION"
}

# With Maven.
find_java() {
    { is_at_least "$JAVA_RELEASE" javac --version && is_at_least "$JAVA_RELEASE" java --version; } ||
        use_own "java-$JAVA_RELEASE" from_conda "openjdk=$JAVA_RELEASE"
    is_at_least "$MAVEN_VERSION" mvn --batch-mode --version || use_own "maven-$MAVEN_VERSION" install_maven
}

# find_languages NAME ..
find_languages() {
    local language
    for language in "$@"; do "find_$language"; done
}

# is_at_least VERSION COMMAND ..: compares the first number that the command prints.
is_at_least() {
    local output
    output="$("${@:2}" 2>/dev/null)" && [[ $output =~ [0-9]+(\.[0-9]+)* ]] &&
        printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --check=quiet --version-sort
}

# use_own NAME INSTALLER [ARGUMENT ..]: the installer gets a directory before its arguments. It runs under a lock,
# because checks run in parallel.
use_own() {
    local home="$PWD/target/languages/$1"
    mkdir -p target/languages
    {
        flock 8
        if [ ! -e "$home/ready" ]; then
            echo "installing $1 into $home" >&2
            rm -rf "$home"
            "$2" "$home" "${@:3}" >&2 8>&-
            touch "$home/ready"
        fi
    } 8>"$home.lock"
    PATH="$home/bin:$PATH"
}

from_conda() {
    scripts/lib/from-conda.sh "$@"
}

# conda-forge's Maven may be older, but it can fetch the right one from Maven Central.
install_maven() {
    local version="$MAVEN_VERSION.$MAVEN_PATCH"
    from_conda "$1/older" maven
    (cd "$1" && older/bin/mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.11.0:unpack \
        -DoutputDirectory=. "-Dartifact=org.apache.maven:apache-maven:$version:tar.gz:bin")
    rm -r "$1/older"
    mkdir "$1/bin"
    ln -s "../apache-maven-$version/bin/mvn" "$1/bin/"
}
