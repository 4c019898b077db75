#!/usr/bin/env bash
# Weaves all defects into a scratch copy in target/mutants/, switches on one after the other, and fails unless each is found.
#
#   run.sh [NAME ..]            run these mutants, or all
#   run.sh --tests | --seeds    only those that a test finds, or that the simulator finds; JOBS=n: its workers
#   run.sh --groups [NAME ..]   let the simulator's seeds with groups search instead; SEEDS=n for each mutant
#   run.sh --chaos [NAME ..]    let a chaos run search instead; MINUTES=n for each mutant, from seed FIRST=n on
#   run.sh --compile [NAME ..]  only check that they compile
#   run.sh --check              only check that all patches apply and name a test and what they break, and that
#                               every numbered promise has one
#   run.sh --refit [NAME ..]    rewrite the patches whose code has moved or changed; needs python3
#
# docs/internals/testing.md describes the form of a patch.
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
root="$(cd "$here/../.." && pwd)"
scratch="$root/target/mutants"
export CARGO_TARGET_DIR="$scratch/target" PROPTEST_RNG_SEED=1 RUST_BACKTRACE=0

# header NAME FIELD
header() {
    sed -n "/^--- /q; s/^$2: //p" "$here/$1.patch"
}

# apply NAME DIRECTORY [OPTION ..]
apply() {
    patch --quiet --batch --forward --fuzz=0 --no-backup-if-mismatch --reject-file=- -p1 -d "${@:2}" <"$here/$1.patch" >/dev/null
}

fits() {
    apply "$1" "$root" --dry-run
}

# The invariants in the headers of the sources, the steps of "Order of writes" (W), and the checks of the handshake (H).
promises() {
    {
        grep -rh '^//!' "$root/src" "$root/crates" | grep -Eow '[ABCDFGIJKLNPRSTVE][0-9]+'
        sed -n '/^## Order of writes/,/^## /s/^\([0-9]\+\)\. .*/W\1/p' "$root/docs/internals/log-format.md"
        grep -Eow 'H[0-9]+' "$root/docs/internals/architecture.md"
    } | sort -u
}

# The invariants of RAFT.RESTORE. A patch may name them, but they need none.
restore_promises() {
    grep -rh '^//!' "$root/crates/restore/src" | grep -Eow 'U[0-9]+'
}

# The anchors of the sections of guarantees.md.
guarantees() {
    sed -n 's/^##\+ //p' "$root/docs/guarantees.md" | tr 'A-Z ' 'a-z-' | tr -cd 'a-z0-9_\n-'
}

promises_with_a_mutant() {
    sed -n 's/^Promise: //p' "$here"/*.patch | tr ' ' '\n' | sort -u
}

# Prints each module as `::MODULE` and as `PARENT::MODULE`. Its parent is its file, or an inline module above it.
modules() {
    git -C "$root" grep --untracked -oE '\bmod \w+( \{)?' -- '*.rs' | awk -F'[: ]' '
        $1 != file { file = $1; parents = $1; sub(/(\/mod)?\.rs$/, "", parents); sub(/.*\//, "", parents) }
        { print "::" $3; for (n = split(parents, names, " "); n; n--) print names[n] "::" $3 }
        $4 == "{" { parents = parents " " $3 }'
}

# Whether the last word of a patch's `Test:` can match the name of a test or of its module, and its path exists.
names_a_test() {
    local test filter path module parent='' start='' places=("$root/src" "$root/crates" "$root/tests/sim/src")
    test="$(header "$1" Test)"
    [[ "$test" =~ --(lib|test\ [^ ]+)\ ([^ ]+)$ ]] || return 0
    filter="${BASH_REMATCH[2]%::}"
    [[ "$test" == *--lib* ]] || places=("$root"/{.,crates/*,raftlog-tool}/tests)
    [[ "$filter" == *::* ]] || start='\w*'
    read -ra path <<<"${filter//::/ }"
    for module in "${path[@]::${#path[@]}-1}"; do
        [ -n "${declared[$parent::$module]:-}" ] || return
        parent="$module"
    done
    grep -rqE --include='*.rs' "(fn|mod) $start${filter##*::}" "${places[@]}"
}

check() {
    local name module anchor anchors problems
    local -A declared=()
    for module in $(modules); do declared[$module]=1; done
    anchors="$(guarantees)"
    problems="$(
        for name in "${names[@]}"; do
            head -1 "$here/$name.patch" | grep -Eq '^(Seeds: [0-9]+|Test: .+)$' ||
                echo "$name: the first line must be 'Seeds: N' or 'Test: <arguments of cargo test>'"
            names_a_test "$name" || echo "$name: there is no test that its first line names"
            [ -n "$(header "$name" Promise)$(header "$name" Guarantee)" ] ||
                echo "$name: say what it breaks, by 'Promise: LABEL' or 'Guarantee: ANCHOR'"
            for anchor in $(header "$name" Guarantee); do
                grep -qxFe "$anchor" <<<"$anchors" || echo "$name: docs/guarantees.md has no section #$anchor"
            done
            fits "$name" || echo "$name: the code has changed under the patch; run tests/mutants/run.sh --refit"
        done
        comm -23 <(promises) <(promises_with_a_mutant) | sed "s/.*/& has no mutant: add a patch with 'Promise: &'/"
        comm -13 <({ promises && restore_promises; } | sort -u) <(promises_with_a_mutant) |
            sed 's/$/ is named by a patch, but there is no such promise/'
    )"
    if [ -n "$problems" ]; then
        echo "$problems"
        return 1
    fi
    echo "all patches fit the code"
    echo "each of $(promises | wc -l) numbered promises has a mutant"
}

refit() {
    local name misfits=()
    for name in "${names[@]}"; do fits "$name" || misfits+=("$here/$name.patch"); done
    (cd "$root" && python3 "$here/refit.py" "${misfits[@]}")
}

# Makes a fresh copy of the sources in $scratch/next.
copy_sources() {
    rm -rf "$scratch/next"
    mkdir -p "$scratch/next"
    git -C "$root" ls-files --cached --others --exclude-standard -- ':!fuzz' ':!*.patch' |
        tar -C "$root" --ignore-failed-read --warning=none -cf - -T - | tar -C "$scratch/next" -xf -
}

# Makes that copy the one that is built. Unchanged files keep their times, so that cargo compiles only the difference.
use_copy() {
    local file
    find . -type f | while read -r file; do [ -f "../next/$file" ] || rm "$file"; done
    (cd ../next && find . -type f) | while read -r file; do
        cmp -s "../next/$file" "$file" || install -D "../next/$file" "$file"
    done
    built=()
}

# Weaves in all patches, so that the build also serves a later run of other names. Notes in `alone` those that it cannot.
weave() {
    local patch name reason patches=()
    for patch in "$here"/*.patch; do
        name="${patch##*/}"
        [ -n "${alone[${name%.patch}]:-}" ] || patches+=("$patch")
    done
    copy_sources
    (cd ../next && "$scratch/weaver/debug/weave" "${patches[@]}") >"$scratch/logs/alone"
    while IFS=: read -r name reason; do alone[$name]="${reason# }"; done <"$scratch/logs/alone"
    use_copy
}

# The woven mutants in whose code the compiler has found an error.
blamed() {
    local file line
    sed -n '/^error/{n;s/^ *--> \([^:]*\):\([0-9]*\):.*/\1 \2/p}' "$log" | while read -r file line; do
        awk -F'"' -v line="$line" '/^if redisraft::is_mutant/ { name = $2 } NR == line && name { print name }
            /end of mutant$/ { name = "" }' "$file"
    done | sort -u
}

first_panic() {
    sed -n '/panicked at/{n;p;q}' "$log" | cut -c1-110
}

# The arguments of `cargo test` for a patch. Any other choice of packages would build the dependencies again.
test_arguments() {
    echo "--workspace $(header "$1" Test | sed -E 's/(^| )(-p [^ ]+|--workspace)//')"
}

# The arguments of the cargo command that builds what judges a mutant.
build_arguments() {
    if [ "$judge" = compiles ]; then
        echo "check --workspace --lib --bins"
    elif [ "$judge" = by_chaos ]; then
        echo "build -p redisraft-chaos -p raftlog-tool"
    elif [ "$judge" = by_header ] && [ -n "$(header "$1" Test)" ]; then
        echo "test --no-run $(test_arguments "$1" | sed -E 's/(--lib|--test [^ ]+) .*/\1/')"
    else
        echo "build --profile sim --config profile.sim.incremental=true -p redisraft-sim --bin sim"
    fi
}

build() {
    local command arguments
    command="$(build_arguments "$1")"
    read -ra arguments <<<"$command"
    [ -n "${built[$command]:-}" ] || cargo "${arguments[@]}" >"$log" 2>&1 || return
    built[$command]=1
}

# Builds the woven copy, without the mutants that do not compile there.
build_woven() {
    local culprits culprit
    until build "$1"; do
        culprits="$(blamed)"
        [ -n "$culprits" ] || { echo "the woven copy does not compile, see $log" && exit 1; }
        for culprit in $culprits; do alone[$culprit]="it does not compile when woven"; done
        weave
    done
}

# Runs the test that a patch names, on the server that it names.
run_test() (
    read -ra arguments <<<"$(test_arguments "$1")"
    server="$(header "$1" Server)"
    [ -z "$server" ] || export REDIS_SERVER="$root/target/servers/$server/redis-server"
    timeout 900 cargo test "${arguments[@]}"
)

# run_seeds FIRST END [OPTION ..]
run_seeds() {
    timeout 3600 "$CARGO_TARGET_DIR/sim/sim" --seeds "$1..$2" --fail-fast --jobs "${JOBS:-0}" "${@:3}"
}

# run_seed NUMBER:FEATURES
run_seed() {
    run_seeds "${1%:*}" "$((${1%:*} + 1))" --features "${1#*:}"
}

# Each of the following functions prints its verdict on the mutant that is switched on, and succeeds if it was found.

by_test() {
    local status=0
    run_test "$1" >"$log" 2>&1 || status=$?
    case "$status" in
        0)
            grep -m1 -o 'SKIPPED .*' "$log" || echo "SURVIVED $(grep -c '^test .* ok$' "$log") tests"
            false
            ;;
        101) echo "found by $(sed -n 's/^test \(.*\) \.\.\. FAILED$/\1/p' "$log" | head -1): $(first_panic)" ;;
        *) echo "the test did not end, see $log" && false ;;
    esac
}

# by_seeds NAME FIELD COUNT [OPTION ..]
# Tries the seed that found the mutant last. If another one finds it, that is written into the patch.
by_seeds() {
    local field="$2" seeds="$3" known seed
    known="$(header "$1" "$field")"
    if [ -z "$known" ] || run_seed "$known" >"$log" 2>&1; then
        run_seeds 0 "$seeds" "${@:4}" >"$log" 2>&1 || true
    fi
    seed="$(sed -n 's/^seed \([^ ]*\) FAILED.*/\1/p' "$log" | head -1)"
    [ -n "$seed" ] || { echo "SURVIVED $seeds seeds, see $log" && return 1; }
    [ "$seed" = "$known" ] || sed -i -e "1a $field: $seed" -e "1,/^--- /{/^$field: /d}" "$here/$1.patch"
    echo "found by seed $seed: $(first_panic)"
}

by_groups() {
    by_seeds "$1" Groups "${SEEDS:-2000}" --with groups
}

by_chaos() {
    if "$CARGO_TARGET_DIR/debug/chaos" --minutes "${MINUTES:-10}" --first "${FIRST:-1}" --directory "$scratch/runs" >"$log" 2>&1; then
        echo "SURVIVED ${MINUTES:-10} minutes"
        return 1
    fi
    grep -m1 ' FAILED: ' "$log" || { tail -1 "$log" && false; }
}

by_header() {
    if [ -n "$(header "$1" Test)" ]; then by_test "$1"; else by_seeds "$1" Found "$(header "$1" Seeds)" --without groups; fi
}

compiles() {
    echo "compiles"
}

# A test or a seed that fails without the defect proves nothing by failing with it. Needs the woven copy.
passes_unmutated() {
    local test seed log="$scratch/logs/$1.unmutated.log"
    case "$judge" in
        by_header) test="$(header "$1" Test)$(header "$1" Server)" seed="$(header "$1" Found)" ;;
        by_groups) test='' seed="$(header "$1" Groups)" ;;
        *) return 0 ;;
    esac
    [ -z "${passed[$test$seed]:-}" ] || return 0
    if [ -n "$test" ]; then run_test "$1"; else run_seed "$seed"; fi >"$log" 2>&1 ||
        { echo "$1: NOT COUNTED, as that also fails without the mutant, see $log" && return 1; }
    passed[$test$seed]=1
}

run() {
    local name log found=0 missed=() later=() to_confirm=()
    local -A alone=() built=() passed=()
    unset REDISRAFT_SO REDISRAFT_MUTANT REDIS_SERVER # the servers must be those of the patches, and load the scratch copy
    cargo build --quiet --manifest-path "$here/Cargo.toml" --target-dir "$scratch/weaver"
    mkdir -p "$scratch/source/target" "$scratch/logs"
    "$root/scripts/servers.sh" >/dev/null
    "$root/scripts/checks/upgrade.sh" --build
    ln -sfn -t "$scratch/source/target" "$root/target/servers" "$root/target/released"
    cd "$scratch/source"
    weave
    for name in "${names[@]}"; do
        log="$scratch/logs/$name.log"
        [ -n "${alone[$name]:-}" ] || build_woven "$name"
        [ -z "${alone[$name]:-}" ] || { later+=("$name") && continue; }
        printf '%s: ' "$name"
        if REDISRAFT_MUTANT="$name" "$judge" "$name" && passes_unmutated "$name"; then
            found=$((found + 1))
        else
            missed+=("$name")
        fi
    done
    for name in "${later[@]}"; do
        log="$scratch/logs/$name.log"
        printf '%s (built alone, as %s): ' "$name" "${alone[$name]}"
        copy_sources
        if ! { apply "$name" ../next && use_copy && build "$name"; }; then
            echo "cannot be built, see $log"
            missed+=("$name")
        elif "$judge" "$name"; then
            to_confirm+=("$name")
        else
            missed+=("$name")
        fi
    done
    [ "${#later[@]}" -eq 0 ] || weave
    for name in "${to_confirm[@]}"; do
        build_woven "$name"
        if passes_unmutated "$name"; then found=$((found + 1)); else missed+=("$name"); fi
    done
    [ "${#missed[@]}" -eq 0 ] || echo "not these: ${missed[*]}"
    echo "$found of ${#names[@]} mutants $([ "$judge" = compiles ] && echo compile || echo were found)"
    [ "${#missed[@]}" -eq 0 ]
}

action=run judge=by_header field= names=()
for argument in "$@"; do
    case "$argument" in
        --check | --refit) action="${argument#--}" ;;
        --tests) field=Test ;;
        --seeds) field=Seeds ;;
        --groups) judge=by_groups field=Groups ;;
        --chaos) judge=by_chaos ;;
        --compile) judge=compiles ;;
        -h | --help) exec sed -n '/^set /q; 2,$s/^# \?//p' "${BASH_SOURCE[0]}" ;;
        *)
            if [ ! -f "$here/$argument.patch" ]; then
                echo "$argument is neither an option nor a patch in tests/mutants/; see --help" >&2
                exit 2
            fi
            names+=("$argument")
            ;;
    esac
done
if [ "${#names[@]}" -eq 0 ] && [ "$judge" = by_chaos ]; then
    names=(released-uncommitted never-dirty) # clients notice these within minutes
elif [ "${#names[@]}" -eq 0 ]; then
    for patch in "$here"/*.patch; do
        name="$(basename "$patch" .patch)"
        if [ -z "$field" ] || [ -n "$(header "$name" "$field")" ]; then names+=("$name"); fi
    done
fi
"$action"
