#!/bin/sh
# Keeps the quorum through an upgrade or a rollback. It refuses a rolling restart or a scale-down that would end the quorum. Before a
# scale-down, it removes the members whose pods are about to go, one at a time.
set -eu
unset http_proxy

# Each member's ordinal, ID, whether it is a learner, and client URLs, in the order in which pods restart. A member that is not one of
# this StatefulSet's pods has the ordinal -1. It may have been added by hand, for example during a move.
if members=$(reevectl member list --consistency=s); then
    by_ordinal=$(echo "$members" | awk -F ', ' -v set="$STATEFUL_SET" -v domain="$DOMAIN" '{
        url = $4
        sub("^https?://", "", url)
        ordinal = substr(url, length(set) + 2)
        sub("[^0-9].*", "", ordinal)
        print (url == set "-" ordinal "." domain ":2380" ? ordinal : -1), $1, $6, $5
    }' | sort -rn)
elif getent hosts "$STATEFUL_SET-$REPLICAS.$DOMAIN" >/dev/null; then
    # An upgrade may be what repairs the cluster, so only a scale-down has to wait for the list.
    exit 1
else
    # There may still be a quorum: a login fails on a partitioned member, and with an outdated password. Assume that each pod votes.
    by_ordinal=$(echo "$ETCDCTL_ENDPOINTS" | tr , '\n' | awk '{ print NR - 1, "unknown", "false", $0 }' | sort -rn)
fi

# Requests a path of a pod's metrics port, which needs no credentials.
probe() { # ordinal, path
    [ "$1" -ge 0 ] && timeout 5 wget -qO - "http://$STATEFUL_SET-$1.$DOMAIN:2381/$2" 2>/dev/null
}

# Whether a member can acknowledge writes. Alarms do not count, because the upgrade may be meant to clear them.
is_healthy() { # ordinal, client URLs, a pattern for the IDs of peers that it must reach
    # A member can serve reads although its disk hangs, or although it reaches only the leader.
    if probe "$1" metrics | grep -Eq "^(reeve_server_stalled 1|etcd_network_active_peers.*Remote=.($3).[}] 0)"; then return 1; fi
    # Both requests are linearizable. A network policy may block the first.
    probe "$1" 'readyz?exclude=data_corruption' >/dev/null || { [ -n "$2" ] && ETCDCTL_ENDPOINTS=$2 reevectl member list >/dev/null 2>&1; }
}

# Counts the voters that remain after the upgrade. The StatefulSet controller restarts a pod once all higher ones are ready, even if
# lower ones are down. So the restart of the highest healthy pod is the critical one, and `down` counts the unhealthy voters after it.
count_voters() {
    # A hung disk shows only a few seconds after a write.
    if reevectl lease grant 1 </dev/null >/dev/null 2>&1; then sleep 5; fi
    voters=0 healthy=0 down=0 critical='' others=none
    while read -r ordinal id is_learner urls; do
        if [ "$ordinal" -ge "$REPLICAS" ] || [ "$is_learner" = true ]; then continue; fi
        voters=$((voters + 1))
        if is_healthy "$ordinal" "$urls" "$others" </dev/null; then
            healthy=$((healthy + 1))
            if [ -z "$critical" ] && [ "$ordinal" -ge 0 ]; then critical=$ordinal; else others="$others|$id"; fi
        else
            [ -z "$critical" ] || down=$((down + 1))
            echo "unhealthy member: $urls" >&2
        fi
    done
}

refuse() {
    echo "$1 would end the quorum. Repair the other members first, or accept the outage with allowQuorumLoss=true." >&2
    echo "A refused rollback stays pending. Run 'helm rollback $STATEFUL_SET REVISION --no-hooks' with the wanted revision to accept" \
        "the outage, or with the deployed revision to cancel." >&2
    exit 1
}

check_quorum() {
    count_voters
    [ -z "$surplus" ] || [ "$healthy" -gt $((voters / 2)) ] || refuse "removing members"
    # Without a healthy pod, there is no quorum to lose.
    if [ -z "$critical" ] || [ "$restarts" = false ]; then return 0; fi
    # A cluster of one or two pods never survives a restart. Two voters are too few only if a third pod is still rejoining.
    if [ "$down" = 0 ] && [ "$critical" -lt 2 ]; then return 0; fi
    [ $((voters - down - 1)) -gt $((voters / 2)) ] || refuse "restarting $STATEFUL_SET-$critical"
}

surplus=$(echo "$by_ordinal" | awk -v replicas="$REPLICAS" '$1 >= replicas + 0 { print $2 }')
restarts=true
[ "${POD_CHECKSUM:-}" != "$NEW_POD_CHECKSUM" ] || restarts=false
if [ "$ALLOW_QUORUM_LOSS" != true ] && { [ "$restarts" = true ] || [ -n "$surplus" ]; }; then
    echo "$by_ordinal" | check_quorum
fi

for id in $surplus; do
    # The cluster refuses a change until its members have been connected for some seconds.
    until members=$(reevectl member list) && ! echo "$members" | grep -q "^$id,"; do
        reevectl member remove "$id" || sleep 2
    done
done
