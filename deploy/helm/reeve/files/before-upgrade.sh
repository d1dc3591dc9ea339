#!/bin/sh
# Keeps the quorum through an upgrade or a rollback. It refuses a rolling restart that would end the quorum. Before a scale-down, it
# removes the members whose pods are about to go, one at a time.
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
is_healthy() { # ordinal, client URLs
    # A member whose disk hangs can still serve reads.
    if probe "$1" metrics | grep -q '^reeve_server_stalled 1'; then return 1; fi
    # Both requests are linearizable. A network policy may block the first.
    probe "$1" readyz/linearizable_read >/dev/null || { [ -n "$2" ] && ETCDCTL_ENDPOINTS=$2 reevectl member list >/dev/null 2>&1; }
}

# The StatefulSet controller restarts a pod once all higher ones are ready, even if lower ones are down. So the restart of the highest
# healthy pod is the critical one.
check_rolling_restart() {
    voters=0 down=0 critical=''
    while read -r ordinal _ is_learner urls; do
        if [ "$ordinal" -ge "$REPLICAS" ] || [ "$is_learner" = true ]; then continue; fi
        voters=$((voters + 1))
        if is_healthy "$ordinal" "$urls" </dev/null; then
            [ "$ordinal" -lt 0 ] || critical=${critical:-$ordinal}
        elif [ -n "$critical" ]; then
            down=$((down + 1))
            echo "unhealthy member: $urls" >&2
        fi
    done
    # Without a healthy pod, there is no quorum to lose.
    [ -n "$critical" ] || return 0
    # A cluster of one or two pods never survives a restart. Two voters are too few only if a third pod is still rejoining.
    if [ "$down" = 0 ] && [ "$critical" -lt 2 ]; then return 0; fi
    [ $((voters - down - 1)) -le $((voters / 2)) ] || return 0
    echo "restarting $STATEFUL_SET-$critical would end the quorum. Repair the other members first, or accept the outage:" \
        "helm upgrade --set allowQuorumLoss=true, or helm rollback --no-hooks" >&2
    return 1
}

if [ "$ALLOW_QUORUM_LOSS" != true ] && [ "${POD_CHECKSUM:-}" != "$NEW_POD_CHECKSUM" ]; then
    echo "$by_ordinal" | check_rolling_restart
fi

for id in $(echo "$by_ordinal" | awk -v replicas="$REPLICAS" '$1 >= replicas + 0 { print $2 }'); do
    # The cluster refuses a change until its members have been connected for some seconds.
    until members=$(reevectl member list) && ! echo "$members" | grep -q "^$id,"; do
        reevectl member remove "$id" || sleep 2
    done
done
