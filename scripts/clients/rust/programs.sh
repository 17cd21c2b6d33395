# Sourced by scripts/clients.sh.
# shellcheck shell=bash disable=SC2154

install_rust() {
    cp -r "$here"/rust/Cargo.toml "$here"/rust/src .
    PROTOC=$("$here/protoc.sh") nice cargo build --target-dir target
    mv target/debug/program .
    rm -r target
}

get rust cargo Cargo.toml src/main.rs
try rust/etcd-client "$installed/program"
