#!/usr/bin/env bash
# Cargo calls this in place of rustc for the workspace's packages in the profile `checks`. It changes how tests are compiled:
#
# * Clippy compiles them. Every target is also built as a test, so this lints all code without a second pass over it.
# * They are not optimised, which would take longer than running them. A profile cannot tell a library from its tests.
#
# Not sh: dash drops variables with a hyphen in their name, such as CARGO_BIN_EXE_raftlog-tool.
case "${CARGO_CRATE_NAME:-} $* " in
"groups "*) exec clippy-driver "$@" -C opt-level=1 ;; # it searches a large space of states
*" --test "* | *" --cfg test "* | build_script_*) exec clippy-driver "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
