#!/bin/sh
# The entry point of the image:   entrypoint.sh --loadmodule MODULE [FILE] [ARGUMENT ..]
# Starts redis-server with these words. A configuration FILE moves to the front, where the server expects it.
set -eu

# Whether the file $1, or one that it includes, loads the module. The server refuses to load a module twice.
loads_module() {
    grep -qsiE '^[[:space:]]*loadmodule[[:space:]].*libredisraft' "$1" && return
    # An `include` may be a pattern, which the shell expands here.
    # shellcheck disable=SC2013
    for included in $(sed -nE 's/^[[:space:]]*include[[:space:]]+//Ip' "$1" 2>/dev/null | tr -d "\"'\r"); do
        loads_module "$included" && return
    done
    return 1
}

module=$2 file=${3-}
case $file in
-* | *=*) ;; # an argument of the server or of the module
*/* | *.conf)
    shift 3
    loads_module "$file" || set -- --loadmodule "$module" "$@"
    set -- "$file" "$@"
    ;;
esac
exec redis-server "$@"
