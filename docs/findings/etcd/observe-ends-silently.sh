#!/usr/bin/env bash
# etcd 3.7.5: a compaction can end the stream of the Election service's `Observe` without an error.
#
# Expected: the stream reports each leader until its client leaves, or it fails with a reason.
# Instead: while there is no leader, etcd watches from the current revision, and that watch takes up
# to 100 ms to catch up. If the revision is compacted meanwhile, the stream ends successfully.
# Why it matters: a client that calls again only after an error never learns of the next leader.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.7.5

post() { curl --silent --fail --max-time 1 "http://$endpoint/v3/$1" --data "$2"; }

# observe COMMAND: writes another key beside a new observer, and gives the revision to the command.
observe() {
    for _ in {1..20}; do
        post election/observe '{"name": "am9i"}' >"$work/observed" &
        sleep 0.02
        "$1" "$(post kv/put '{"key": "YQ=="}' | grep -oP '"revision":"\K\d+')"
        if wait $!; then
            echo "$1: a stream ended successfully, after $(wc -c <"$work/observed") bytes"
            return
        fi
    done
    echo "$1: no stream ended successfully"
}
keep() { :; }
compact() { post kv/compaction "{\"revision\": $1}" >/dev/null; }
both() { observe keep && observe compact; }

shows both <<'END'
keep: no stream ended successfully
compact: a stream ended successfully, after 0 bytes
END
