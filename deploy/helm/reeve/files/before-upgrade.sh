#!/bin/sh
# Keeps the quorum through an upgrade or a rollback. It refuses a rolling restart or a scale-down that would end the quorum. Before a
# scale-down, it removes the members whose pods are about to go, one at a time.
set -eu
unset http_proxy

# Given all endpoints, reevectl may pick a partitioned member.
on_any_pod() { # arguments of reevectl
    for url in $(echo "$ETCDCTL_ENDPOINTS" | tr , ' '); do
        if ETCDCTL_ENDPOINTS=$url reevectl "$@" </dev/null; then return 0; fi
    done
    return 1
}

# Each member's ordinal, ID, whether it is a learner, and client URLs, in the order in which pods restart. A member that is not one of
# this StatefulSet's pods has the ordinal -1. It may have been added by hand, for example during a move.
members_by_ordinal() {
    echo "$members" | awk -F ', ' -v set="$STATEFUL_SET" -v domain="$DOMAIN" '{
        url = $4
        sub("^https?://", "", url)
        ordinal = substr(url, length(set) + 2)
        sub("[^0-9].*", "", ordinal)
        print (url == set "-" ordinal "." domain ":2380" ? ordinal : -1), $1, $6, $5
    }' | sort -rn
}

scales_down() {
    [ "${OLD_REPLICAS:-0}" -gt "$REPLICAS" ]
}

# A restart may be what restores the quorum, so only a scale-down needs a linearizable member list.
if scales_down; then
    if ! members=$(on_any_pod member list); then
        echo "cannot scale down: no remaining pod has a quorum and accepts the login" >&2
        echo "Keep replicas=$OLD_REPLICAS until one does." >&2
        exit 1
    fi
    by_ordinal=$(members_by_ordinal)
elif members=$(reevectl member list --consistency=s); then
    by_ordinal=$(members_by_ordinal)
else
    # There may still be a quorum: a login fails on a partitioned member, and with an outdated password. Assume that each pod votes.
    by_ordinal=$(echo "$ETCDCTL_ENDPOINTS" | tr , '\n' | awk '{ print NR - 1, "unknown", "false", $0 }' | sort -rn)
fi

# Requests a path of a pod's metrics port, which needs no credentials.
probe() { # ordinal, path
    [ "$1" -ge 0 ] && timeout 5 wget -qO - "http://$STATEFUL_SET-$1.$DOMAIN:2381/$2" 2>/dev/null
}

# Both requests are linearizable, and a network policy may block the first. Alarms do not count, because the upgrade may clear them.
serves_reads() { # ordinal, client URLs
    probe "$1" 'readyz?exclude=data_corruption' >/dev/null || { [ -n "$2" ] && ETCDCTL_ENDPOINTS=$2 reevectl member list >/dev/null 2>&1; }
}

has_metric() { # pattern
    echo "$metrics" | grep -q "^$1"
}

# An unhealthy member that reaches a peer may become ready without a repair, when the leader changes or a stall pauses.
reaches_a_peer() {
    has_metric 'etcd_network_active_peers.* 1'
}

# Deletes the empty range [x, x), so it changes no key, and is admitted under a space alarm.
commits_a_write() {
    write_errors=$(on_any_pod del x x --range 2>&1 >/dev/null)
}

# Sets the variables that the checks below use. The StatefulSet controller restarts a pod once all higher ones are ready, even if lower
# ones are down. So the restart of the highest healthy pod is the critical one, and `down` counts the unhealthy voters after it,
# and those before it that reach a peer.
survey() {
    # A member whose disk hangs still serves reads, and reports the stall only three election timeouts after a write.
    commits_a_write || true
    sleep $((4 * ELECTION_TIMEOUT_MS / 1000 + 1))
    voters=0 healthy=0 down=0 broken_links=0 critical='' unpaired_ids=none
    while read -r ordinal id is_learner urls; do
        metrics=$(probe "$ordinal" metrics </dev/null) || true
        is_healthy=true
        if has_metric 'reeve_server_stalled 1' || ! serves_reads "$ordinal" "$urls" </dev/null; then
            is_healthy=false
            echo "unhealthy member: $urls" >&2
        fi
        if [ "$ordinal" -ge "$REPLICAS" ]; then
            # The unhealthy ones go first, because the quorum may need the others until then.
            if $is_healthy; then surplus="$surplus $id"; else surplus="$id $surplus"; fi
        elif [ "$is_learner" != true ]; then
            count_voter
        fi
    done
}

count_voter() {
    voters=$((voters + 1))
    if ! $is_healthy; then
        if [ -n "$critical" ] || reaches_a_peer; then down=$((down + 1)); fi
        return 0
    fi
    # Two healthy members that do not reach each other count as one. Each member is in at most one such pair.
    peer=$(echo "$metrics" | sed -En "s/^etcd_network_active_peers.*Remote=.($unpaired_ids).[}] 0.*/\\1/p" | head -n 1)
    if [ -n "$peer" ]; then
        broken_links=$((broken_links + 1)) unpaired_ids=$(echo "$unpaired_ids" | sed "s/|$peer//")
        echo "not connected to all healthy members: $urls" >&2
    else
        unpaired_ids="$unpaired_ids|$id"
    fi
    healthy=$((healthy + 1))
    [ "$ordinal" -lt 0 ] || critical=${critical:-$ordinal}
}

refuse() {
    echo "$1 would end the quorum. Repair the other members first." >&2
    [ "$1" = "removing members" ] || echo "To accept the outage, set allowQuorumLoss=true and set it back afterwards." >&2
    [ -n "$surplus" ] || echo "To accept it in a rollback, roll back with --no-hooks." >&2
    echo "A refused rollback blocks upgrades. Cancel it with: helm rollback $STATEFUL_SET DEPLOYED_REVISION --no-hooks" >&2
    # The Job does not retry after this exit code.
    exit 10
}

check_quorum() {
    # Members whose pods are already gone cannot be removed without a quorum.
    [ "$healthy" -gt 0 ] || scales_down || surplus=''
    [ -z "$surplus" ] || [ $((healthy - broken_links)) -gt $((voters / 2)) ] || refuse "removing members"
    # Without a healthy pod, there is no quorum to lose.
    if [ -z "$critical" ] || ! $restarts || [ "$ALLOW_QUORUM_LOSS" = true ]; then return 0; fi
    # A cluster of one or two pods never survives a restart. The rollout waits for higher pods that are still joining, but not for lower ones.
    if [ "$down" = 0 ] && [ "$critical" -lt 2 ] && [ "$critical" -lt "$voters" ]; then return 0; fi
    [ $((voters - down - broken_links - 1)) -gt $((voters / 2)) ] || refuse "restarting $STATEFUL_SET-$critical"
}

remove_surplus() {
    while :; do
        for id in $surplus; do
            # The cluster refuses a change until its members have been connected for some seconds.
            until members=$(on_any_pod member list) && ! echo "$members" | grep -q "^$id,"; do
                on_any_pod member remove "$id" || sleep 2
            done
        done
        $deletes_unready_pod || return 0
        # A pod of an unfinished scale-up may join now. It tries every 2 s, and stays out after its removal.
        sleep 10
        until members=$(on_any_pod member list); do sleep 2; done
        surplus=$(members_by_ordinal | awk -v replicas="$REPLICAS" '$1 >= replicas { print $2 }')
        [ -n "$surplus" ] || return 0
    done
}

if [ -n "$FORCE_NEW_CLUSTER" ]; then
    # Members with hung volumes may serve reads without a quorum for writes, and must not block its recovery. A rejected login
    # does not show that the quorum is lost.
    if ! commits_a_write && ! echo "$write_errors" | grep -Eq 'authentication failed|permission denied'; then
        scales_down || exit 0
    elif [ "$ALLOW_QUORUM_LOSS" != true ]; then
        echo "the cluster commits writes or rejects the login, so forcing a new cluster would end the quorum and could lose writes." >&2
        echo "If a recovery is in progress, finish it: see docs/operating/kubernetes.md. Otherwise, clear forceNewCluster." >&2
        echo "To accept the risk, set allowQuorumLoss=true and set it back afterwards." >&2
        exit 10
    fi
fi

deletes_unready_pod=false
for ordinal in $(seq "$REPLICAS" $((${OLD_REPLICAS:-0} - 1))); do
    $deletes_unready_pod || probe "$ordinal" readyz >/dev/null || deletes_unready_pod=true
done
# An earlier rollout may be waiting for such a pod, and would resume without it.
restarts=$deletes_unready_pod surplus=''
[ "${POD_CHECKSUM:-}" = "$NEW_POD_CHECKSUM" ] || restarts=true
highest_ordinal=${by_ordinal%% *}
$restarts || [ "$highest_ordinal" -ge "$REPLICAS" ] || exit 0

# In a pipeline, because a here-document needs a writable file system.
echo "$by_ordinal" | {
    survey
    check_quorum
    remove_surplus
}
