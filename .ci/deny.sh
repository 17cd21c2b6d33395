#!/usr/bin/env bash
# Checks all dependencies against `.deny.toml` with cargo-deny.
#
#   .ci/deny.sh CHECK...
#       CHECK is licenses, sources or advisories; the last fetches RustSec's database from GitHub
#
# If cargo-deny is missing, it is installed into $XDG_CACHE_HOME/detcd-tools: from conda-forge if
# micromamba is available, or else from source, which takes a few minutes.
set -euo pipefail
cd "$(dirname "$0")/.."

version=0.19.0
tools=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-tools/cargo-deny-$version
PATH=$tools/bin:$PATH

fetch() {
    command -v micromamba >/dev/null &&
        micromamba create --quiet --yes --prefix "$tools" -c conda-forge "cargo-deny=$version"
}

command -v cargo-deny >/dev/null || fetch ||
    cargo install --quiet --locked --debug --root "$tools" "cargo-deny@$version"
exec cargo-deny --workspace --all-features --locked check "$@"
