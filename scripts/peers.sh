#!/usr/bin/env bash
# Finds or builds real etcd binaries to compare with. `detsim --server etcd=3.7` has the same script
# built in, which describes the arguments.
exec bash "$(dirname "$0")/../sim/worlds/servers/src/obtain.sh" "$@"
