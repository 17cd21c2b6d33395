#!/usr/bin/env bash
# etcdctl and etcd 3.6.17: the first key of a sorted list is not the key that `--limit=1` returns.
#
# Expected: `--sort-by=CREATE` lists keys by their creation, the oldest first, and `--limit=1` cuts
# that list after its first key.
# Instead: without `--order` etcd cuts first, in the order of names, and sorts what is left. The
# answer is the first name. With `--order=ASCEND`, which changes nothing about the whole list, it is
# the oldest key.
# Why it matters: the oldest key below a lock is its holder. This is how one looks for it by hand,
# and the answer names somebody who waits.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.6.17
etcd_tool etcdctl 3.6.17

oldest() {
    local options
    for key in lock/carol lock/alice lock/bob; do
        "$tool" --endpoints "$endpoint" put "$key" "" >"$work/answer"
    done
    for options in "" "--limit=1" "--order=ASCEND" "--order=ASCEND --limit=1"; do
        # Options are words.
        # shellcheck disable=SC2086
        "$tool" --endpoints "$endpoint" get lock/ --prefix --keys-only --sort-by=CREATE $options |
            xargs echo "--sort-by=CREATE $options:"
    done
}

shows oldest <<'END'
--sort-by=CREATE : lock/carol lock/alice lock/bob
--sort-by=CREATE --limit=1: lock/alice
--sort-by=CREATE --order=ASCEND: lock/carol lock/alice lock/bob
--sort-by=CREATE --order=ASCEND --limit=1: lock/carol
END
