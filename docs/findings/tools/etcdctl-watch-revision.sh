#!/usr/bin/env bash
# etcdctl 3.6.17: `watch` tells the command that it runs for a change another revision than its own.
#
# Expected: the command behind `--` runs once for each change and finds its type, key and value in
# the environment. ETCD_WATCH_REVISION beside them is the revision of this change.
# Instead: it is the newest revision that etcd had when it sent the change. Changes from before the
# watch began all get the same one.
# Why it matters: a handler that notes the revision of what it has done, and after a failure begins
# behind it, leaves out changes that nobody has handled.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.6.17
etcd_tool etcdctl 3.6.17

# It fails at the last order, which ends the watch.
cat >"$work/handler" <<'END'
echo "told: $ETCD_WATCH_VALUE, revision $ETCD_WATCH_REVISION"
[ "$ETCD_WATCH_VALUE" != '"third"' ]
END

orders() {
    local ask=("$tool" --endpoints "$endpoint") order
    for order in first second third; do
        "${ask[@]}" put order "$order" --write-out fields |
            sed -n "s/^\"Revision\" :/written: \"$order\", revision/p"
    done
    "${ask[@]}" watch order --rev 2 -- bash "$work/handler" 2>"$work/errors" | grep told
}

shows orders <<'END'
written: "first", revision 2
written: "second", revision 3
written: "third", revision 4
told: "first", revision 4
told: "second", revision 4
told: "third", revision 4
END
