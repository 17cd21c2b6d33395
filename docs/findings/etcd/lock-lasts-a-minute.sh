#!/usr/bin/env bash
# etcd 3.7.4: a lock that is taken without a lease goes to the next caller after a minute.
#
# Expected: lease 0 means no lease, as in a put: the lock service holds the lock until `Unlock`, or
# refuses the request.
# Instead: it grants a lease of 60 seconds by itself, which nobody renews.
# Why it matters: clients whose time to live is optional, as etcetra's `with_lock`, send just this.
# Work that takes longer than a minute is no longer alone. This script waits for that minute.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.7.4

lock() {
    curl --silent --fail --max-time 90 --output "$work/answer" "http://$endpoint/v3/lock/lock" \
        --data "{\"name\": \"$(printf job | base64)\", \"lease\": $1}"
}

contend() {
    curl --silent --output "$work/answer" "http://$endpoint/v3/lease/grant" \
        --data '{"ID": 7, "TTL": 600}'
    lock 0 && echo "the first has the lock, and never unlocks"
    SECONDS=0
    lock 7 && echo "the second has it after about $(((SECONDS + 5) / 10 * 10)) s"
}

shows contend <<'END'
the first has the lock, and never unlocks
the second has it after about 60 s
END
