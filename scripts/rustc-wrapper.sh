#!/usr/bin/env bash
# Cargo calls this in place of rustc for the workspace's packages in the profile `checks`. A profile gives a library and its
# tests the same optimisation, but optimising a test program takes longer than running it. The last option wins.
# Not sh: dash drops variables with a hyphen in their name, such as CARGO_BIN_EXE_raftlog-tool.
case "${CARGO_CRATE_NAME:-} $* " in
"groups "*) exec "$@" -C opt-level=1 ;; # it searches a large space of states
*" --test "*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
