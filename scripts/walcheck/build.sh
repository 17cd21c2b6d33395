#!/usr/bin/env bash
# Finds or builds `walcheck`, which reads write-ahead logs with etcd's own package.
#
#   scripts/walcheck/build.sh [--no-build]
exec "$(dirname "$0")/../gotool.sh" walcheck go.etcd.io/etcd/server/v3@v3.6.18 "$@"
