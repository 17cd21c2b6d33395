#!/usr/bin/env bash
# Builds what the speed benchmark needs, and runs it. The arguments are the benchmark's: see -help.
# PROFILE names another Cargo profile than `release`.
set -euo pipefail
cd "$(dirname "$0")/../../.."
profile=${PROFILE:-release}
cargo build --locked --profile "$profile" --bin detsim --bin detcd --bin detcdutl
library=$(cargo build --locked --profile "$profile" --bench library --message-format json |
    sed -n 's/.*"name":"library".*"executable":"\([^"]*\)".*/\1/p')
etcd=$(scripts/peers.sh --tools 3.7 | sed -n 's/^etcd-3.7=//p')
exec go -C tests/benches/speed run . -built "$PWD/target/${profile/#dev/debug}" \
    -etcd "$(dirname "$etcd")" -porcheck "$(scripts/porcheck/build.sh)" -criterion "$library" "$@"
