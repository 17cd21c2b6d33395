#!/usr/bin/env bash
# Runs a Cargo command with the toolchain that `need.sh rust` has installed for a target.
# The results go to target/cross/TARGET, so they do not invalidate those of the usual compiler.
#
#   .ci/cross.sh TARGET COMMAND [ARGUMENT...]
set -euo pipefail
cd "$(dirname "$0")/.."

export PATH=$TOOLS/rust-$1/bin:$PATH
export CARGO_TARGET_DIR=target/cross/$1
# Jobs normally compile through clippy, whose lints differ between versions of Rust.
unset RUSTC_WORKSPACE_WRAPPER
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
# Apple's C compiler is not available on Linux. `cargo check` links nothing, so empty files will do.
export CC_aarch64_apple_darwin=$PWD/.ci/empty-output.sh
export AR_aarch64_apple_darwin=$PWD/.ci/empty-output.sh

# conda-forge has the libraries of other targets only for older versions than Cargo.toml asks for.
exec cargo "$2" --locked --ignore-rust-version --target "$1" "${@:3}"
