# Sourced by scripts/clients.sh.
# shellcheck shell=bash disable=SC2154

install_go() {
    export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -mod=mod" GOWORK=off
    cp "$here"/go/*.go .
    go mod init clients.invalid
    go get go.etcd.io/etcd/client/v3@v3.7.5
    nice go build -trimpath -o program .
}

get go go expect.go keys.go sessions.go main.go programs.sh
try go/clientv3 "$installed/program"
