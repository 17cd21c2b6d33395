#!/usr/bin/env bash
# etcdctl 3.7.4: `make-mirror --prefix` with `--rev` writes and deletes other keys than those that
# it mirrors.
#
# Expected: keys keep their names in the copy unless `--dest-prefix` or `--no-dest-prefix` is given.
# `--rev` only says where in the history to begin.
# Instead: with `--rev` the prefix is cut off. A put of app/new arrives as new, and the deletion of
# app/config deletes the destination's own key config.
# Why it matters: `--rev` is how a mirror is resumed. From then on the copy stands still, and keys
# that have nothing to do with it are overwritten or deleted, without an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.7.4
origin=$endpoint
start_etcd 3.7.4 --data-dir "$work/copy"
copy=$endpoint
etcd_tool etcdctl 3.7.4

# mirror NAME FLAG...: mirrors until the copy has a key with that in its name, and lists the copy.
mirror() {
    local keys
    "$tool" --endpoints "$origin" make-mirror --prefix app/ "${@:2}" "$copy" >&2 &
    started+=($!)
    for _ in $(seq 100); do
        keys=$("$tool" --endpoints "$copy" get "" --prefix --keys-only | xargs)
        [[ $keys != *"$1"* ]] || break
        sleep 0.1
    done
    kill $!
    wait $! || true
    echo "the copy has: $keys"
}

resume() {
    "$tool" --endpoints "$copy" put config own >"$work/answer"
    "$tool" --endpoints "$origin" put app/config 1 >"$work/answer"
    mirror app/config
    "$tool" --endpoints "$origin" del app/config >"$work/answer"
    "$tool" --endpoints "$origin" put app/new 1 >"$work/answer"
    echo "app/config is deleted, app/new is put, the mirror resumes"
    mirror new --rev 3
}

shows resume <<'END'
the copy has: app/config config
app/config is deleted, app/new is put, the mirror resumes
the copy has: app/config new
END
