#!/usr/bin/env bash
# Lints and renders the Helm chart, checks that bad values are refused with their reason, and compares chart and manifests
# with those of the releases. It also checks the compose file. CI runs this beside scripts/test.sh, which needs no helm.
# UPDATE=1 first writes the manifests, which are rendered from the chart, and the chart's copies of monitoring/.
set -euo pipefail
# shellcheck disable=SC1091
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

tools="$PWD/target/lint/chart" chart=packaging/chart
if [ ! -x "$tools/bin/yq" ]; then
    rm -rf "$tools"
    scripts/lib/from-conda.sh "$tools" kubernetes-helm=4 shellcheck=0.11 docker-compose yq
fi
helm="${HELM:-$tools/bin/helm}"

fail() {
    echo "$1" >&2
    exit 1
}

"$tools/bin/shellcheck" --external-sources "$chart"/scripts/* setup/src/store/fetch scripts/lint/chart.sh
"$tools/bin/shellcheck" --exclude SC1091 scripts/checks/{arm64,kubernetes,object-store,try-package}.sh \
    scripts/{build/artefacts,lib/images,package}.sh packaging/debian/p* tests/package/*.sh

# render OPTION ..: sets `output`.
render() {
    output="$(KUBECONFIG=/dev/null "$helm" template redis "$chart" "$@" 2>&1)"
}

# takes TEXT OPTION ..
takes() {
    { output="$(KUBECONFIG=/dev/null "$helm" lint --strict "$chart" "${@:2}" 2>&1)" && render "${@:2}"; } || fail "$output"
    [[ $output = *"$1"* ]] || fail "with '${*:2}' the chart lacks: $1"
}

# refuses REASON VALUES
refuses() {
    ! render --set "$2" || fail "the chart takes $2"
    [[ $output = *"$1"* ]] || fail "$2 is refused without '$1': $output"
}

checksum() {
    render "$@" && grep -m1 checksum/config <<<"$output"
}

version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)"
takes "image: \"redis-raft:$version\""
takes "maxmemory 161061273" --values "$chart/one-machine.yaml"
takes "maxmemory 1610612736" --set resources.limits.memory=2.5Gi,config.maxmemory=1.5gb
takes "maxmemory 1000000" --set resources=null,config.maxmemory=1000000
takes 'lazyfree-lazy-expire "yes"' --set config.lazyfree-lazy-expire=true
takes 'maxclients "2000000"' --set-json config.maxclients=2000000
takes "protected-mode no" --set replicas=1,auth.enabled=false,networkPolicy.enabled=false,autoInit=false
takes "redis-witness-0.redis-headless" --set replicas=2,witness.enabled=true,placement.zones=required
takes "tls-auth-clients yes" --set tls.existingSecret=tls,tls.authClients=true,auth.existingSecret=a,auth.usersSecret=b
takes "mountPath: /etc/raft-gateway" --set auth.gatewaySecret=redis-gateway
takes 'redis_up{job="redis-raft/default/redis"} == 0 or up{job=' \
    --set metrics.enabled=true,metrics.serviceMonitor.enabled=true,metrics.rules.enabled=true,metrics.dashboard.enabled=true
takes "name: copier" --set-json 'sidecars=[{"name":"copier"}],extraVolumes=[{"name":"x"}],extraVolumeMounts=[{"name":"x"}]' \
    --set backups.existingClaim=shared,podLabels.a=b,commonLabels.c=d,podAnnotations.e=f,'image.pullSecrets={g}',nodeSelector.h=i
group='group.name=b,group.seeds={redis:6379,c.other.svc:6379}'
takes "raft.group-seeds redis:6379,c.other.svc:6379" --set "$group,auth.existingSecret=redis"
takes "team: shards" --set 'group.name=a,networkPolicy.groups[0].namespaceSelector.matchLabels.team=shards'
copy=backups.copy.to=store:bucket/redis,rclone.existingSecret=store
takes '{name: COPY_MAX_LAG, value: "5400"}' --set "$copy,backups.copy.maxLag=1h30m,replicas=2,witness.enabled=true"
takes '{name: COPY_VOLUME, value: shared}' --set "$copy,backups.existingClaim=nfs"
takes "mountPath: /etc/rclone" --set restore.from=store:bucket/redis,restore.until=14:05,rclone.existingSecret=store
point=restore.point=20261231T071926Z-5f0c22a1
takes 'restore-point: "20261231T071926Z-5f0c22a1"' --set "$point,restore.from=/backups,group.name=a"
takes "name: steward" --set backups.copy=null,rclone=null

refuses "there is no majority" replicas=0
refuses "two replicas have no majority" replicas=2
refuses "4 voters have no majority when they split in halves" replicas=4
refuses "set replicas to 2 or 4" replicas=3,witness.enabled=true
refuses "one replica and a witness have no majority" replicas=1,witness.enabled=true
refuses "replicaCount" replicaCount=3
refuses "needs 192Mi at least" resources.limits.memory=128Mi
refuses "must stay 128Mi below" config.maxmemory=1gb
refuses "is no size" config.maxmemory=lots
refuses "set that, or config.maxmemory" resources.limits=null
refuses "config.requirepass cannot be set: use auth" config.requirepass=x
refuses "config.tls-replication cannot be set: use tls" config.tls-replication=yes
refuses "the chart forms the cluster" 'config.raft\.bootstrap=3'
refuses "restore.until needs a directory" restore.until=now
refuses "write the name of a restore point" restore.point=latest,restore.from=/backups,group.name=a
refuses "restore.point needs a directory" "$point,group.name=a"
refuses "set only one" "$point,restore.from=/backups,restore.until=now,group.name=a"
refuses "restore.point needs group.name" "$point,restore.from=/backups"
refuses "restore.from is an absolute path" restore.from=backups
refuses "such as store:bucket/redis" backups.copy.to=s3://bucket/redis
refuses "needs rclone.existingSecret" backups.copy.to=store:bucket
refuses "needs rclone.existingSecret" restore.from=store:bucket
refuses "needs backups.enabled" "$copy,backups.enabled=false"
refuses "half of backups.copy.maxLag" "$copy,backups.copy.interval=1h"
refuses "need auth.enabled" auth.enabled=false,auth.usersSecret=users
refuses "give gateways a Secret of their own" auth.gatewaySecret=redis
refuses "group.seeds needs group.name" 'group.seeds={redis:6379}'
refuses "write each as host:port" 'group.name=b,group.seeds={redis}'
refuses "all groups have one password" "$group"
refuses "the users of the first one" "$group,auth.existingSecret=redis,auth.usersSecret=users"
refuses "would evict a group's map" group.name=a,config.maxmemory-policy=allkeys-lru
refuses "tls.authClients needs" tls.authClients=true
refuses "need metrics.enabled" metrics.serviceMonitor.enabled=true

render --set metrics.enabled=true,tls.existingSecret=tls
mounts="$(PATH="$tools/bin:$PATH" yq -r '.spec.template.spec.containers[]? | select(.name == "exporter").volumeMounts[].name' <<<"$output")"
[ "$mounts" = exporter ] || fail "the exporter may see only the volume of its own password, but it mounts: $mounts"

[ "$(checksum)" = "$(checksum --set replicas=5,config.maxmemory=1mb,restore.from=/backups)" ] || fail "scaling restarts the pods"
[ "$(checksum)" != "$(checksum --set config.maxclients=99)" ] || fail "a node's own setting does not restart the pods"
diff <(sed -n '/^pub const SETTINGS/,/^];/s/^ *"\(.*\)",/\1/p' crates/model/src/shared_config/mod.rs | sort) \
    <(sed -n '/define "raft.sharedNames"/,/end/{/{{/!p}' "$chart/templates/_helpers.tpl" | xargs -n1 | sort) ||
    fail "raft.sharedNames in $chart/templates/_helpers.tpl must list the module's shared settings"

work="$(mktemp -d)"
trap 'rm -r "$work"' EXIT

# is_current FILE: compares it with the standard input.
is_current() {
    if [ -n "${UPDATE:-}" ]; then cat >"$1"; else diff "$1" - || fail "$1 is generated, and outdated: run UPDATE=1 $0"; fi
}

# manifest FILE OPTION ..
manifest() {
    render --api-versions redis-raft/manifest --show-only templates/manifest.yaml --set fullnameOverride=redis-raft "${@:2}" ||
        fail "$output"
    {
        echo "# Rendered from $chart/templates/manifest.yaml by UPDATE=1 scripts/lint/chart.sh."
        echo "# Create the cluster once, when the pods run, as docs/kubernetes.md says under \"Without Helm\"."
        echo "# No argument here creates one, so pods that miss their volumes wait instead of serving an empty dataset."
        sed '1d; /^# Source: /d; /^$/d' <<<"$output"
    } | is_current "$1"
}

manifest packaging/kubernetes.yaml
manifest packaging/kubernetes-witness.yaml --set replicas=2,witness.enabled=true
for file in alerts.yml dashboard.json; do is_current "$chart/monitoring/$file" <"monitoring/$file"; done
cp -r "$chart" "$work/copy"
chart="$work/copy" takes RaftNodeDown --set metrics.enabled=true,metrics.serviceMonitor.enabled=true,metrics.rules.enabled=true

# fields CHART OPTION ..: a line `KIND NAME PATH=VALUE` for each field of each object, and `.. args --NAME VALUE` for each
# argument. The scripts and what names the version are left out, and so is the exporter's login, which is new since 0.6.0.
# shellcheck disable=SC2016 # these are variables of jq
fields() {
    KUBECONFIG=/dev/null "$helm" template redis "$@" | PATH="$tools/bin:$PATH" yq -r '
        select(. != null and .metadata.name != "redis-scripts") | "\(.kind) \(.metadata.name)" as $object
        | del(.spec.template.spec.containers[]? | select(.name == "exporter") | .env, .volumeMounts)
        | del(.. | objects | (.volumes, .volumeMounts) | arrays[] | select(.name == "exporter"))
        | (.. | strings) |= rtrimstr(",exporter")
        | (.. | objects | select(has("args")).args) |= ([range(0; length; 2) as $i | {key: .[$i], value: .[$i + 1]}] | from_entries)
        | paths(type | IN("object", "array") | not) as $path
        | "\($object) \($path | map(tostring) | join(" ") | sub(".* args "; "args ")) \(getpath($path) | tojson)"' |
        grep -Ev ' (image|checksum/config|helm.sh/chart|app.kubernetes.io/version|data password) "' | sort
}

# An upgrade changes nothing that a running program sees. The scenario `upgrades` of scripts/checks/kubernetes.sh tries that.
git archive "$(commit_of "$LAST_RELEASE")" "$chart" monitoring | tar -x -C "$work"
cp -r --dereference "$work/$chart" "$work/released"
for values in replicas=3 replicas=2,witness.enabled=true,tls.existingSecret=tls,group.name=a,metrics.enabled=true; do
    fields "$work/released" --set "$values" >"$work/before"
    fields "$chart" --set "$values" | diff "$work/before" - || fail "with $values the chart differs from that of $LAST_RELEASE"
done

# The same holds for the manifests, which get only the probes' user since 0.6.0. Helm passes a manifest on as it is.
mkdir -p "$work/plain/templates"
cp "$chart/Chart.yaml" "$work/plain/"
# shellcheck disable=SC2016 # Kubernetes expands this variable
for manifest in packaging/kubernetes{,-witness}.yaml; do
    git show "$(commit_of "$LAST_RELEASE"):$manifest" |
        sed -e 's/"redis-cli", "-e",/& "--user", "raft-pod",/' \
            -e 's/"--raft.addr",/"--raft.local-user", "raft-pod", "--user", "raft-pod", "on", ">$(REDISCLI_AUTH)", "-@all", "+raft.health", &/' \
            >"$work/plain/templates/all.yaml"
    fields "$work/plain" >"$work/before"
    cp "$manifest" "$work/plain/templates/all.yaml"
    fields "$work/plain" | diff "$work/before" - || fail "$manifest would change a cluster of $LAST_RELEASE"
done

output="$(REDIS_PASSWORD=secret "$tools/bin/docker-compose" --file examples/compose/compose.yaml config --images | sort -u)"
[ "$output" = "redis-raft:$version" ] || fail "examples/compose/compose.yaml names $output, not the version $version"
echo "the chart passes its lints"
