# shellcheck shell=bash
# Functions for the copy of the backups in an object store. The layout is REMOTE/<cluster's folder>/<volume>/<file>.
#
# Each cluster has its own folder, so a new cluster never touches the files of a lost cluster. Each volume has its own
# directory in that folder, so the pods need no lock. A restore can combine the files of all volumes of one cluster.

readonly FOLDER='raft-[%0-9A-Za-z]+-[0-9a-f]{8}'
readonly FILE='(backup-[0-9]{8}T[0-9]{6}Z-[0-9]+\.rdb|log-[0-9]+-[0-9a-f]+\.entries|point-[0-9]{8}T[0-9]{6}Z-[0-9a-f]{8}\.note)'

# Runs rclone with few retries, because the callers retry by themselves and report each failure.
store() {
    rclone --config "${COPY_CONFIG:-/etc/rclone/rclone.conf}" --cache-dir /tmp --retries 1 --low-level-retries 3 \
        --contimeout 20s --timeout 2m "$@"
}

# list_store REMOTE [OPTION..]: prints `PATH SIZE` for each dump, file of entries and restore point, sorted. rclone
# exits with 3 if the directory does not exist, which counts as an empty list.
list_store() {
    { store lsf --files-only --format ps --separator ' ' "$@" || [ $? = 3 ]; } |
        { grep -E "^([^ /]+/)?$FILE [0-9]+$" || true; } | sort
}

# strays_in_store REMOTE: prints the paths in a cluster's folder that list_store leaves out, except for the notes that
# nodes write beside their backups.
strays_in_store() {
    store lsf --files-only --recursive "$1" | { grep -Ev "^([^ /]+/$FILE|.*\.(note|damaged|tmp))$" || true; }
}

# stamp DATE: prints the date in the format of a dump's name.
stamp() {
    date -u -d "$1" +%Y%m%dT%H%M%SZ
}

# only_folder REMOTE: prints the folder of the only cluster in REMOTE. Fails if there are several folders, because the
# newest might belong to an empty cluster.
only_folder() {
    local remote=${1%/} folders folder
    [[ ! $remote =~ [/:]$FOLDER$ ]] || { echo "$remote" && return; }
    folders=$(store lsf --dir-slash=false "$remote") || return
    if folder=$(grep -E "$FOLDER" <<<"$folders" | grep -Evx "$FOLDER"); then
        echo "$remote has ${folder//$'\n'/, }, which may be later backups: unpack that, or add a folder to restore.from" >&2
        return 1
    fi
    folders=$(grep -Ex "$FOLDER" <<<"$folders") || { echo "$remote has no backups: name what backups.copy.to was" >&2 && return 1; }
    [[ $folders = *$'\n'* ]] || { echo "$remote/$folders" && return; }
    echo "$remote has backups of several clusters. Set restore.from to one of these, and delete all pods:" >&2
    for folder in $folders; do
        echo "  $remote/$folder, whose last dump is $(
            list_store "$remote/$folder" --recursive | grep -o 'backup-[0-9]*T.*' | sort | sed -n '$s/ / with /p') bytes" >&2
    done
    return 1
}

# dumps_of LISTING: prints `ENTRY TIME PATH` for each dump of all volumes, newest first.
dumps_of() {
    sed -nE 's,^(.*/backup-(.*)-([0-9]+)\.rdb) .*,\3 \2 \1,p' "$1" | sort -k1,1nr -k2,2r
}

# entry_of_point REMOTE LISTING NAME: prints the entry of the restore point NAME in the cluster whose folder is REMOTE,
# and the path of the point's note file.
entry_of_point() {
    local id=${1##*raft-} note entry
    id=${id%-*}
    while read -r note _; do
        entry=$(store cat "$1/$note" | ID=$(printf %b "${id//%/\\x}") awk '
            NR == 1 { for (i = 3; i < NF; i += 3) if ($i == ENVIRON["ID"]) print $(i + 1) }') || return
        [[ ! $entry =~ ^[0-9]+$ ]] || { echo "$entry $note" && return; }
    done < <(grep -F "/point-$3.note " "$2")
    echo "$1 has no restore point $3. Set restore.point to one that all groups have, and delete all pods. Its newest:" >&2
    sed -nE 's,.*/point-(.*)\.note .*,  \1,p' "$2" | sort -u | tail -10 >&2
    return 1
}

# entries_of LISTING FIRST [LAST]: prints the files that may hold the entries FIRST to LAST. A file's name has only its
# first entry, and a merged file begins before the short files that it replaces. So the list also includes some earlier
# files of each volume.
entries_of() {
    sort -r "$1" | awk -F'[/ ]' -v first="$2" -v last="${3:-}" '
        split($2, name, "-") && name[1] == "log" && (last == "" || name[2] + 0 <= last + 0) {
            if (name[2] + 0 <= first + 0) {
                if (files[$1]++ >= 1500 || bytes[$1] >= 2 ^ 27) next
                bytes[$1] += $3
            }
            print $1 "/" $2
        }'
}

# download REMOTE DIRECTORY: reads paths from stdin, and downloads those files of all volumes into the one directory.
download() {
    local paths volume
    paths=$(cat)
    while read -r volume; do
        sed -n "s,^$volume/,,p" <<<"$paths" |
            store copy --files-from-raw - --checksum --transfers 8 --stats 10s --stats-one-line --stats-log-level NOTICE \
                "$1/$volume" "$2" || return
    done < <(cut -d/ -f1 <<<"$paths" | sort -u)
}
