# shellcheck shell=bash
# shellcheck disable=SC2154 # setup.sh sets $machines, $product and $url
# The programs on the machine app, and the judges of what they have seen. The unit count counts, and the units producer
# and worker are a Celery. They get their URL once. setup.sh sources this file.

celery=target/celery-5.7.0

# Debian 12's Celery drops the job that arrives while its worker stops. The machines' network has no way out, so this
# runs before it is made. Their Python needs async-timeout, which pip cannot see from here.
fetch_celery() {
    [ -d "$celery" ] || python3 -m pip install --quiet --root-user-action=ignore --disable-pip-version-check \
        --target "$celery" --python-version 3.11 --only-binary :all: "celery[redis]==${celery#*-}" async-timeout
}

# add_program NAME COMMAND [KILL_MODE]: it restarts with the gateway, as docs/upgrading.md advises for that of 0.6.0.
add_program() {
    cat >"$machines/app/etc/systemd/system/$1.service" <<END
[Unit]
After=$product-server@gateway.service
PartOf=$product-server@gateway.service
[Service]
WorkingDirectory=/opt
ExecStart=$2
KillMode=${3:-control-group}
Restart=always
RestartSec=2
[Install]
WantedBy=multi-user.target
END
}

start_programs() {
    type_at app 'apt install --no-install-recommends python3'
    cp -r "$celery/." scripts/checks/setup/jobs.py "$machines/app/opt/"
    echo "$url" >"$machines/app/etc/jobs.url"
    add_program count "sh -c '$product-cli --no-auth-warning -e -u $url -r -1 -i 0.02 INCR the-counted-key | cat >>/var/lib/counts'"
    add_program producer 'python3 jobs.py'
    add_program worker 'python3 -m celery -A jobs worker --concurrency 1 --without-mingle' mixed
    on app 'touch /var/lib/{counts,jobs-saved,jobs-done}; systemctl enable --now count producer worker'
    has_lost_no_job
}

lines_in() {
    grep -c . "$machines/app/var/lib/$1" || true
}

has_lines() {
    (($(lines_in "$1") >= $2))
}

goes_on_counting() {
    eventually has_lines counts $(($(lines_in counts) + 30))
}

# The counter ends at its first error, and so begins another run.
run_of_counter() {
    on app 'systemctl show --value -p InvocationID count'
}

watch_for_errors() {
    goes_on_counting
    watched_run="$(run_of_counter)" watched_line="$(lines_in counts)"
}

# Since watch_for_errors the counter has seen no error, and each number once.
has_seen_no_error() {
    goes_on_counting
    [ "$(run_of_counter)" = "$watched_run" ]
    tail -n "+$watched_line" "$machines/app/var/lib/counts" | awk 'NR > 1 && $0 != last + 1 { print $0 " after " last; exit 1 } { last = $0 }'
}

# has_done COUNT: prints those of the first saved jobs that the worker has not done.
has_done() {
    ! head -n "$1" "$machines/app/var/lib/jobs-saved" | grep -vxFf "$machines/app/var/lib/jobs-done"
}

# The producer saves further jobs, and the worker does all that are saved by then.
has_lost_no_job() {
    local saved=$(($(lines_in jobs-saved) + 3))
    eventually has_lines jobs-saved "$saved"
    eventually has_done "$saved"
}

# Prints the highest number. A lost write would give its number a second time.
has_lost_no_count() {
    grep -E '^[0-9]+$' "$machines/app/var/lib/counts" | awk '$0 <= last { print $0 " after " last; exit 1 } { last = $0 } END { print last }'
}
