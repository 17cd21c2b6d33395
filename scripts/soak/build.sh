#!/usr/bin/env bash
# Finds or builds soak, and prints its path. See scripts/gotool.sh.
exec "$(dirname "$0")/../gotool.sh" soak go.etcd.io/etcd/client/v3@v3.7.5 "$@"
