#!/bin/sh
# Starts one pod of the StatefulSet: as a founder, as the member that it was, or as a new member in its own place.
set -eu
# As process 1, the shell would otherwise ignore SIGTERM.
trap 'exit 143' TERM

# Longer than the deadline of the scale-down hook.
REJOIN_DELAY_SECONDS=300
# The UID of the pod that last started a member on this volume.
last_pod_file=$ETCD_DATA_DIR.pod-uid
# Holds the value of forceNewCluster if this volume was empty while it was set, so that its member belongs to the forced cluster.
recovery_file=$ETCD_DATA_DIR.recovery

peer_url() { echo "$SCHEME://$1.$DOMAIN:2380"; }
log() { echo "member.sh: $*" >&2; }
self=$(peer_url "$POD_NAME")

founders='' others=''
for ordinal in $(seq 0 $((REPLICAS - 1))); do
    name=$STATEFUL_SET-$ordinal
    founders=${founders:+$founders,}$name=$(peer_url "$name")
    [ "$name" = "$POD_NAME" ] || others=${others:+$others,}$SCHEME://$name.$DOMAIN:2379
done

ctl() { [ -n "$others" ] && reevectl --endpoints="$others" "$@"; }

# One field of this pod's line in $members: 1 ID, 3 name, 5 client URLs, 6 whether it is a learner.
own_field() { echo "$members" | awk -F ', ' -v url="$self" -v field="$1" '$4 == url { print $field }'; }

# A member that has not started has no name yet. Any unique name will do for it, unless it is this pod.
listed_cluster() {
    echo "$members" | awk -F ', ' -v self="$self" -v pod="$POD_NAME" '{
        name = ($4 == self) ? pod : ($3 == "") ? $1 : $3
        count = split($4, urls, ",")
        for (i = 1; i <= count; i++) printf "%s%s=%s", (printed++ ? "," : ""), name, urls[i]
    }'
}

# The pod that receives the addition applies its own limit, which differs from this pod's during a rollout.
has_place_for_learner() {
    learners=$(echo "$members" | awk -F ', ' -v self="$self" '$4 != self && $6 == "true"' | wc -l)
    [ "$learners" -gt 0 ] || return 0
    limit=$({
        echo "${ETCD_MAX_LEARNERS:-1}"
        for ordinal in $(seq 0 $((REPLICAS - 1))); do
            http_proxy='' timeout 5 wget -qO - "http://$STATEFUL_SET-$ordinal.$DOMAIN:2381/metrics" 2>/dev/null |
                sed -n 's/^reeve_server_max_learners //p'
        done
    } | sort -n | head -n 1)
    [ "$learners" -lt "$limit" ]
}

is_recovering() { [ -n "${FORCE_NEW_CLUSTER:-}" ]; }

may_bootstrap() {
    ! is_recovering && [ "$MAY_BOOTSTRAP" = true ] && { [ -z "${BOOTSTRAP_UNTIL:-}" ] || [ "$(date +%s)" -lt "$BOOTSTRAP_UNTIL" ]; }
}

promote_when_caught_up() {
    while sleep 2; do
        members=$(ctl member list 2>/dev/null) || continue
        [ "$(own_field 6)" = true ] || return 0
        ctl member promote "$(own_field 1)" >/dev/null 2>&1 || true
    done
}

start() { # cluster state, initial cluster
    [ -z "${empty_page_server:-}" ] || { kill "$empty_page_server" && wait "$empty_page_server"; } || true
    # The member must also start on a full volume.
    echo "$POD_UID" >"$last_pod_file" || true
    [ -z "$others" ] || promote_when_caught_up &
    export ETCD_NAME="$POD_NAME" ETCD_INITIAL_CLUSTER_STATE="$1" ETCD_INITIAL_CLUSTER="$2"
    export ETCD_INITIAL_ADVERTISE_PEER_URLS="$self" ETCD_ADVERTISE_CLIENT_URLS="$SCHEME://$POD_NAME.$DOMAIN:2379"
    # Each restore needs a new cluster ID: clients such as Patroni cache the state of a cluster by its ID.
    [ -z "${ETCD_START_FROM_SNAPSHOT:-}" ] || ETCD_INITIAL_CLUSTER_TOKEN=$(cat /proc/sys/kernel/random/uuid)
    export ETCD_INITIAL_CLUSTER_TOKEN
    exec reeve-start
}

# Tells the other pods that this one has no data, until its member takes over the port.
serve_empty_page() {
    pages=${TMPDIR:-/tmp}/pages
    mkdir -p "$pages"
    echo >"$pages/empty"
    httpd -f -p 2381 -h "$pages" &
    empty_page_server=$!
}

has_page() { http_proxy='' timeout 5 wget -qO /dev/null "http://$1.$DOMAIN:2381/$2" 2>/dev/null; }

# A silent pod may have data, and Argo CD renews the permission to bootstrap at every sync. So each other pod must either be empty, or
# run a member. The server asks such members itself, and refuses to bootstrap next to a cluster that has known it.
all_founders_respond() {
    for ordinal in $(seq 0 $((REPLICAS - 1))); do
        name=$STATEFUL_SET-$ordinal
        [ "$name" = "$POD_NAME" ] || has_page "$name" empty || has_page "$name" livez || return 1
    done
}

is_recovering || rm -f "$recovery_file" || true
# On an empty volume, this spends the flag.
if [ "${FORCE_NEW_CLUSTER:-}" = "$POD_NAME" ]; then
    export ETCD_FORCE_NEW_CLUSTER=true
    [ -z "${FORCE_BUMP_AMOUNT:-}" ] || export ETCD_FORCE_NEW_CLUSTER_BUMP_AMOUNT="$FORCE_BUMP_AMOUNT"
fi
rank=$(echo "${LEADER_RANKS:-}" | awk -F , -v ordinal="${POD_NAME##*-}" '{ print $(ordinal + 1) }')
[ -z "$rank" ] || export ETCD_LEADER_RANK="$rank"

if [ -e "$ETCD_DATA_DIR/member/reeve.pages" ] || [ -e "$ETCD_DATA_DIR/member/snap/db" ]; then
    [ "${FORCE_NEW_CLUSTER:-}" != "$POD_NAME" ] || start existing "$founders"
    # Only a quorum can confirm that this member was removed.
    until members=$(ctl member list 2>/dev/null); do
        # Old members that do not reach the forced cluster would elect a leader of their own, and lose its writes later.
        if ! is_recovering || grep -qsxF "$FORCE_NEW_CLUSTER" "$recovery_file"; then start existing "$founders"; fi
        log "forceNewCluster names $FORCE_NEW_CLUSTER: waiting for its cluster (see docs/operating/kubernetes.md)"
        sleep 2
    done
    [ -z "$(own_field 1)" ] || start existing "$founders"
    if grep -qsxF "$POD_UID" "$last_pod_file"; then
        # In a scale-down, the kubelet restarts this container before the pod is deleted. Rejoining would leave a member without a pod.
        log "this member was removed; waiting $REJOIN_DELAY_SECONDS s before rejoining (delete the pod to rejoin now)"
        sleep "$REJOIN_DELAY_SECONDS" &
        wait
    fi
    log "this volume belongs to a removed member; moving its data to member.removed"
    rm -rf "$ETCD_DATA_DIR/member.removed"
    mv "$ETCD_DATA_DIR/member" "$ETCD_DATA_DIR/member.removed"
fi

! is_recovering || echo "$FORCE_NEW_CLUSTER" >"$recovery_file"

if [ -n "$others" ] && may_bootstrap; then serve_empty_page; fi

while :; do
    if ! members=$(ctl member list --consistency=s 2>/dev/null); then
        if [ -n "${RESTORE_CONTINUOUS:-}" ]; then
            # The init container has skipped the restore, and does not run again when this container restarts with another ConfigMap.
            log "restoreContinuous has not restored the backup; to restore it, set the chart's value bootstrap=true and delete this pod"
        elif may_bootstrap; then
            ! all_founders_respond || start new "$founders"
            log "waiting for $name, which may have data"
        elif is_recovering; then
            log "forceNewCluster names $FORCE_NEW_CLUSTER: waiting for its cluster"
        elif ctl member list --consistency=s 2>&1 | grep -q 'authentication failed'; then
            log "the cluster refuses the Secret's root password; set it with 'reevectl user passwd root', or correct the Secret and delete this pod"
        else
            log "waiting for the other members; to create a new cluster instead, set the chart's value bootstrap=true"
        fi
    elif [ -z "$(own_field 1)" ]; then
        log "joining as a learner"
        ctl member add "$POD_NAME" --peer-urls="$self" --learner >/dev/null || true
    elif [ -n "$(own_field 5)" ] && ! has_place_for_learner; then
        log "this member has lost its data, but --max-learners=$limit leaves no place for its replacement; waiting until a learner is promoted or removed"
    elif [ -n "$(own_field 5)" ]; then
        log "this member has lost its data; removing its old ID"
        ctl member remove "$(own_field 1)" || true
    elif [ -n "$(own_field 3)" ]; then
        start new "$(listed_cluster)"
    else
        start existing "$(listed_cluster)"
    fi
    sleep 2
done
