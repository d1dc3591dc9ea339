#!/bin/sh
# Before a scale-down, removes the members whose pods are about to go, one at a time, so that the rest keeps its quorum.
set -eu

members=$(reevectl member list --consistency=s) || {
    # An upgrade may be what repairs the cluster, so only a scale-down has to wait for it.
    getent hosts "$STATEFUL_SET-$REPLICAS.$DOMAIN" >/dev/null || exit 0
    exit 1
}
# Only this StatefulSet's pods are candidates. Other members may have been added by hand, for example during a move.
surplus=$(echo "$members" | awk -F ', ' -v replicas="$REPLICAS" -v set="$STATEFUL_SET" -v domain="$DOMAIN" '{
    url = $4
    sub("^https?://", "", url)
    ordinal = substr(url, length(set) + 2)
    sub("[^0-9].*", "", ordinal)
    if (url == set "-" ordinal "." domain ":2380" && ordinal + 0 >= replicas) print $1
}')
for id in $surplus; do
    # The cluster refuses a change until its members have been connected for some seconds.
    until members=$(reevectl member list) && ! echo "$members" | grep -q "^$id,"; do
        reevectl member remove "$id" || sleep 2
    done
done
