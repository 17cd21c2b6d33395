#!/usr/bin/env bash
# etcdctl, etcdutl and etcd 3.6.17: a cluster that is restored to have more space takes no writes.
#
# Expected: a cluster that ran out of space is saved, and restored with a higher quota. It begins
# anew, with new members and a new log, and takes writes.
# Instead: the alarm of the old cluster is among what is restored. The new one refuses every write
# for lack of space until somebody disarms an alarm that none of its members has raised.
# Why it matters: this is what one does in a hurry, when nothing else helps. The error is the same
# as before, so the new quota seems to have no effect.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

etcd_tool etcdctl 3.6.17
ctl=$tool
etcd_tool etcdutl 3.6.17
util=$tool

ctl() {
    "$ctl" --endpoints "$endpoint" "$@"
}

put() {
    # The first word of an error is the client's.
    ctl put "$1" "$2" 2>&1 | tail -n 1 | sed 's/^Error: //'
}

restored() {
    local large
    large=$(head -c 100000 /dev/zero | tr '\0' x)
    start_etcd 3.6.17 --quota-backend-bytes=1000000
    until [ "$(put large "$large")" != OK ]; do :; done
    echo "quota 1 MB: $(put small v)"
    ctl snapshot save "$work/saved" >"$work/log" 2>&1
    "$util" snapshot restore "$work/saved" --data-dir "$work/restored" >"$work/log" 2>&1
    start_etcd 3.6.17 --quota-backend-bytes=1000000000 --data-dir "$work/restored"
    echo "restored with a quota of 1 GB: $(put small v)"
    ctl alarm disarm >"$work/log"
    echo "disarmed: $(put small v)"
}

shows restored <<'END'
quota 1 MB: etcdserver: mvcc: database space exceeded
restored with a quota of 1 GB: etcdserver: mvcc: database space exceeded
disarmed: OK
END
