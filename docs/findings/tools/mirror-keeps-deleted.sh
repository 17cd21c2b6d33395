#!/usr/bin/env bash
# etcdctl 3.6.17, `make-mirror`: what was deleted while the mirror was down stays in the copy.
#
# Expected: a mirror that is started again copies what there is, and the copy is equal to the source
# from then on, as it is while the mirror runs.
# Instead: the first copy only puts. A key that was deleted in between stays, without a word.
# Why it matters: the copy is what one falls back to. After any restart of the mirror it holds
# things that the source has long forgotten: services that are gone, locks that nobody holds.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.6.17
etcd_tool etcdctl 3.6.17

ctl() {
    "$tool" --endpoints "$endpoint" "$@"
}

keys() {
    ctl get "$1" --prefix --keys-only | xargs
}

# copied KEYS: waits until the copy has exactly these.
copied() {
    for _ in $(seq 100); do
        [ "$(keys copy/)" != "$1" ] || return 0
        sleep 0.1
    done
}

mirror() {
    # The copy is another prefix of the same cluster.
    "$tool" --endpoints "$endpoint" make-mirror --prefix source/ --dest-prefix copy/ "$endpoint" \
        >"$work/mirror.log" 2>&1 &
    started+=($!)
}

mirrored() {
    ctl put source/a 1 >"$work/answer"
    ctl put source/b 1 >"$work/answer"
    ctl put source/c 1 >"$work/answer"
    mirror
    copied "copy/a copy/b copy/c"
    ctl del source/a >"$work/answer"
    copied "copy/b copy/c"
    echo "the mirror runs: $(keys source/), $(keys copy/)"
    kill "${started[-1]}"
    wait "${started[-1]}" || true
    ctl del source/b >"$work/answer"
    ctl put source/d 1 >"$work/answer"
    mirror
    copied "copy/b copy/c copy/d"
    echo "it was down and runs again: $(keys source/), $(keys copy/)"
}

shows mirrored <<'END'
the mirror runs: source/b source/c, copy/b copy/c
it was down and runs again: source/c source/d, copy/b copy/c copy/d
END
