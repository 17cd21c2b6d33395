#!/usr/bin/env bash
# etcdctl 3.7.4: a command that runs under two locks is told the key and revision of the outer one
# by the inner.
#
# Expected: `etcdctl lock NAME COMMAND` sets `ETCD_LOCK_KEY` and `ETCD_LOCK_REV` to those of the
# lock that it has taken. Each holder of a lock gets a higher revision than the one before.
# Instead: values that are set already win. Below another `etcdctl lock`, however far, every holder
# gets the outer lock's.
# Why it matters: the revision is the fencing token. It goes backward here, so that storage which
# refuses lower tokens refuses the rightful holder and accepts the former one.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.7.4
etcd_tool etcdctl 3.7.4
export ETCDCTL_ENDPOINTS=$endpoint

cat >"$work/holder.sh" <<'END'
echo "$1 holder of disk: a key of ${ETCD_LOCK_KEY%/*}, revision $ETCD_LOCK_REV"
END
cat >"$work/deploy.sh" <<'END'
# The first stands for another program, which has inherited nothing.
env -u ETCD_LOCK_KEY -u ETCD_LOCK_REV "$1" lock disk sh "$2" first
"$1" lock disk sh "$2" second
END

shows "$tool" lock deploy sh "$work/deploy.sh" "$tool" "$work/holder.sh" <<'END'
first holder of disk: a key of disk, revision 3
second holder of disk: a key of deploy, revision 2
END
