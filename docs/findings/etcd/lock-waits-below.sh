#!/usr/bin/env bash
# etcdctl and etcd 3.6.17: a lock waits for the holders of all locks whose names lie below its own.
#
# Expected: locks of different names have nothing to do with each other, and neither have elections.
# Instead: who has a name is the owner of the oldest key below it. `builds` waits until nobody has
# `builds/nightly`, though that one waits for nobody who has `builds`. Whoever asks who leads
# `zones` is told who leads `zones/east`.
# Why it matters: names with slashes are the custom. A program for a whole and others for its parts
# stand still together, and a load balancer that goes by the leader's name sends to somebody else.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.6.17
etcd_tool etcdctl 3.6.17

# held NAME: somebody has this lock from now on.
held() {
    : >"$work/held"
    "$tool" --endpoints "$endpoint" lock "$1" >"$work/held" 2>"$work/log" &
    until [ -s "$work/held" ]; do sleep 0.1; done
}

# lock NAME: whether it can be had within two seconds.
lock() {
    if timeout 2 "$tool" --endpoints "$endpoint" lock "$1" true 2>"$work/log"; then
        echo "$1 is free"
    else
        echo "$1 waits"
    fi
}

below() {
    held jobs
    echo "somebody has jobs: $(lock jobs/nightly)"
    kill $!
    held builds/nightly
    echo "somebody has builds/nightly: $(lock builds)"
    kill $!
    "$tool" --endpoints "$endpoint" elect zones/east somebody >"$work/elected" 2>"$work/log" &
    until [ -s "$work/elected" ]; do sleep 0.1; done
    timeout 2 "$tool" --endpoints "$endpoint" elect --listen zones >"$work/leader" 2>"$work/log" ||
        true
    kill $!
    echo "who leads zones: $(tail -n 1 "$work/leader")"
}

shows below <<'END'
somebody has jobs: jobs/nightly is free
somebody has builds/nightly: builds waits
who leads zones: somebody
END
