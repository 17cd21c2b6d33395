#!/usr/bin/env bash
# Runs a cargo command on what the workspace's own build leaves out: all that needs `--cfg madsim`,
# and the examples, which need protoc. The build goes to target/hosted. Add --release to measure.
#
#   sim/worlds/hosted/cargo.sh build                    detsim-turmoil and detsim-madsim
#   sim/worlds/hosted/cargo.sh test --test on_madsim    the examples on madsim
set -euo pipefail
cd "$(dirname "$0")/../../.."

# Not as $PROTOC: the build of raft-proto fails if that names a recent one.
protoc=$(scripts/clients/protoc.sh)
export PATH=$PATH:${protoc%/*} RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }--cfg madsim"
exec "${CARGO:-cargo}" "${1:?expected a command of cargo}" --locked \
    --target-dir target/hosted -p detsim-hosted-cli -p detsim-madsim -p detsim-examples \
    --features detsim-hosted-cli/madsim,detsim-examples/madsim,detsim-examples/etcd-client "${@:2}"
