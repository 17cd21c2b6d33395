#!/usr/bin/env bash
# etcdutl 3.7.4: a snapshot whose hash was printed with `hashkv` is refused by `snapshot restore`.
#
# Expected: `etcdutl hashkv FILE` prints a hash and leaves the file alone, as `snapshot status`
# does.
# Instead: it opens the file as a store and commits to it. The checksum at the snapshot's end no
# longer fits, and only `--skip-hash-check` restores it.
# Why it matters: comparing a backup's hash with the cluster's is a natural way to verify it. That
# check ends well, and the damage shows on the day the backup is needed.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.7.4
etcd_tool etcdctl 3.7.4
"$tool" --endpoints "$endpoint" put key value >"$work/answer"
"$tool" --endpoints "$endpoint" snapshot save "$work/backup" >"$work/answer" 2>&1
cp "$work/backup" "$work/original"
etcd_tool etcdutl 3.7.4

succeeds() {
    if "$@" >"$work/answer" 2>&1; then echo yes; else echo no; fi
}

restores() {
    rm -rf "$work/restored"
    succeeds "$tool" snapshot restore "$work/backup" --data-dir "$work/restored" "$@"
}

look() {
    echo "$* succeeds: $(succeeds "$tool" "$@" "$work/backup")"
    echo "  unchanged: $(succeeds cmp "$work/backup" "$work/original"), restores: $(restores)"
}

verify() {
    look snapshot status
    look hashkv
    grep -oE 'expected sha256|snapshot missing hash' "$work/answer"
    echo "restores unchecked: $(restores --skip-hash-check)"
}

shows verify <<'END'
snapshot status succeeds: yes
  unchanged: yes, restores: yes
hashkv succeeds: yes
  unchanged: no, restores: no
expected sha256
restores unchecked: yes
END
