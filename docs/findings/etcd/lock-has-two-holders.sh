#!/usr/bin/env bash
# etcd 3.7.5: the lock service grants one lock to two leases at once.
#
# Expected: while one lease holds a lock, no call with another lease succeeds.
# Instead: a call that gives up deletes its lease's key, and a later call creates it again at the
# end of the queue. A call that has waited all along checks only that the key exists, and succeeds.
# Why it matters: a client that repeats `Lock` after timeouts is enough, if a member notices late
# that a call was cancelled. Both leases are alive and both keys exist, so neither holder notices.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.7.5

# post SECONDS PATH BODY
post() {
    curl --silent --fail --max-time "$1" --output /dev/null "http://$endpoint/v3/$2" --data "$3"
}

# lock LEASE SECONDS: waits for the lock in the background, for so long at most.
lock() {
    post "$2" lock/lock "{\"name\": \"$(printf job | base64)\", \"lease\": $1}" &&
        echo "lease $1 has the lock" >>"$work/holders" &
    calls+=($!)
    sleep 1
}

contend() {
    local lease calls=()
    for lease in 1 2 3; do post 10 lease/grant "{\"ID\": $lease, \"TTL\": 600}"; done
    lock 1 10
    lock 2 3
    lock 2 10
    lock 3 10
    sleep 1
    lock 2 4
    cat "$work/holders"
    : >"$work/holders"
    post 10 lock/unlock "{\"key\": \"$(printf job/1 | base64)\"}" && echo "lease 1 unlocks"
    wait "${calls[@]}"
    sort "$work/holders"
}

shows contend <<'END'
lease 1 has the lock
lease 1 unlocks
lease 2 has the lock
lease 3 has the lock
END
