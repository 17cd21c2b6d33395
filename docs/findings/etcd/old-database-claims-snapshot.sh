#!/usr/bin/env bash
# etcd 3.7.5: the database that a snapshot replaces gets the snapshot's index, and passes for it.
#
# Expected: a member that finds its former database, because a power loss has undone the rename by
# which it installed a snapshot, sees that this is older than its log, and catches up.
# Instead: closing the former database has written the snapshot's consistent index into it. The
# member takes it for current, and answers linearizable reads with the old data. A hard link stands
# in for the power loss here; etcd does not sync the directory after that rename.
# Why it matters: the member's data differs from the cluster's for good, without an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

etcd_tool etcd 3.7.5
declare -A peer client process
for name in a b c; do
    free_port
    peer[$name]=http://127.0.0.1:$port
    free_port
    client[$name]=http://127.0.0.1:$port
done

start() {
    "$tool" --name "$1" --data-dir "$work/$1" --snapshot-count 5 --snapshot-catchup-entries 5 \
        --listen-client-urls "${client[$1]}" --advertise-client-urls "${client[$1]}" \
        --listen-peer-urls "${peer[$1]}" --initial-advertise-peer-urls "${peer[$1]}" \
        --initial-cluster "a=${peer[a]},b=${peer[b]},c=${peer[c]}" >>"$work/$1.log" 2>&1 &
    process[$1]=$!
    started+=($!)
}

stop() {
    kill "${process[$1]}"
    wait "${process[$1]}" 2>/dev/null || true
}

# call MEMBER METHOD FIELDS: a request about the key `k`.
call() {
    curl --silent --fail --max-time 10 --retry 30 --retry-delay 1 --retry-all-errors \
        "${client[$1]}/v3/kv/$2" --data "{\"key\":\"aw==\"$3}"
}

put() { call a put ",\"value\":\"$(printf %s "$1" | base64)\"" >/dev/null; }

read_at() {
    echo "$1 reads $(call "$1" range "" | sed 's/.*"value":"\([^"]*\)".*/\1/' | base64 -d)"
}

story() {
    local database=$work/c/member/snap/db
    start a && start b && start c
    put old
    read_at c
    stop c
    for _ in $(seq 30); do put new; done
    ln "$database" "$work/former"
    start c
    read_at c
    until grep -q "closed old backend file" "$work/c.log"; do sleep 0.1; done
    stop c
    echo "the rename is undone"
    mv "$work/former" "$database"
    start c
    read_at a
    read_at c
}

shows story <<'END'
c reads old
c reads new
the rename is undone
a reads new
c reads old
END
