# Sourced by every finding: gets pinned packages, builds a small program around them, runs it, and
# compares what it says with what the finding states. Not a command.
#
# Everything is built and installed in $work, which is removed at the end. Only the package
# managers' downloads stay, in their own caches.
#
# Exit codes of a finding: 0 it shows what it states, 1 it no longer does, 3 its packages could not
# be had.
# shellcheck shell=bash
set -euo pipefail
# shellcheck source=scripts/free_port.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/free_port.sh"

work=$(mktemp -d)
started=()

finish() {
    local process
    for process in ${started[@]+"${started[@]}"}; do
        kill "$process" 2>/dev/null || true
        wait "$process" 2>/dev/null || true
    done
    rm -rf "$work"
}
trap finish EXIT

# What a program writes to its working or temporary directory goes away with the rest.
mkdir "$work/tmp"
export TMPDIR=$work/tmp GOCACHE=${GOCACHE:-$work/go-build}
cd "$work"

# get WHAT COMMAND...: installs or builds quietly; without it there is nothing to show.
get() {
    local what=$1
    shift
    echo "getting $what" >&2
    if ! "$@" >"$work/log" 2>&1; then
        echo "cannot get $what:" >&2
        tail -n 15 "$work/log" >&2
        exit 3
    fi
}

build_go() {
    local into=$1 package=$2
    shift 2
    # With `-trimpath`, scripts that are lent one GOCACHE share what is compiled.
    export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -mod=mod" GOWORK=off
    [ -e go.mod ] || go mod init finding.invalid
    go get "$@" && nice go build -trimpath -o "$into" "$package"
}

# go_program MODULE@VERSION...: builds the program on standard input as $program. It has `check`,
# which ends it with an error, and `must`, which does so or returns the value.
go_program() {
    program=$work/program
    mkdir -p "$work/go"
    cat >"$work/go/main.go"
    cat >"$work/go/must.go" <<'END'
package main

import "log"

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
END
    cd "$work/go"
    get "$*" build_go "$program" . "$@"
    cd "$work"
}

# client_program VERSION: the same with etcd's Go client, connected to the program's argument.
client_program() {
    mkdir "$work/go"
    cat >"$work/go/client.go" <<'END'
package main

import (
	"context"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	ctx  = context.Background()
	etcd = must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:]}))
)
END
    go_program "go.etcd.io/etcd/client/v3@v$1"
}

# cluster_program VERSION: the same with etcd's server within, and a cluster of two
# that it founds below its argument: `configs` and `members`, and a client of each by `client`.
cluster_program() {
    mkdir "$work/go"
    cat >"$work/go/cluster.go" <<'END'
package main

import (
	"net"
	"net/url"
	"os"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
)

var (
	configs []*embed.Config
	members []*embed.Etcd
)

func free() []url.URL {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return []url.URL{{Scheme: "http", Host: listener.Addr().String()}}
}

func found(change func(*embed.Config)) {
	cluster := ""
	for _, name := range []string{"one", "two"} {
		config := embed.NewConfig()
		config.Name, config.Dir = name, filepath.Join(os.Args[1], name)
		config.LogLevel, config.LogOutputs = "fatal", []string{"/dev/null"}
		config.ListenPeerUrls, config.ListenClientUrls = free(), free()
		config.AdvertisePeerUrls = config.ListenPeerUrls
		config.AdvertiseClientUrls = config.ListenClientUrls
		change(config)
		cluster += "," + name + "=" + config.ListenPeerUrls[0].String()
		configs = append(configs, config)
	}
	for _, config := range configs {
		config.InitialCluster = cluster[1:]
		members = append(members, must(embed.StartEtcd(config)))
	}
	for _, member := range members {
		<-member.Server.ReadyNotify()
	}
}

// third configures a member that is to join, and returns its peer URLs too.
func third() (*embed.Config, []string) {
	config := *configs[0]
	config.Name, config.Dir = "three", filepath.Join(os.Args[1], "three")
	config.ListenPeerUrls, config.ListenClientUrls = free(), free()
	config.AdvertisePeerUrls = config.ListenPeerUrls
	config.AdvertiseClientUrls = config.ListenClientUrls
	peer := config.ListenPeerUrls[0].String()
	config.InitialCluster += ",three=" + peer
	config.ClusterState = "existing"
	configs = append(configs, &config)
	return &config, []string{peer}
}

func client(member int) *clientv3.Client {
	endpoint := configs[member].ListenClientUrls[0].String()
	return must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}}))
}
END
    go_program "go.etcd.io/etcd/server/v3@v$1" "go.etcd.io/etcd/client/v3@v$1"
}

# rust_program DEPENDENCY...: the same for Rust; a dependency is a line of Cargo.toml.
rust_program() {
    local target=$work/rust/target
    program=$target/debug/finding
    mkdir -p "$work/rust/src"
    cat >"$work/rust/src/main.rs"
    {
        printf '[package]\nname = "finding"\nversion = "0.0.0"\nedition = "2021"\n[workspace]\n'
        printf '[dependencies]\n'
        printf '%s\n' "$@"
    } >"$work/rust/Cargo.toml"
    get "$*" nice cargo build --manifest-path "$work/rust/Cargo.toml" --target-dir "$target"
}

# node_packages PACKAGE@VERSION...: installs them where programs in $work find them.
node_packages() {
    get "$*" npm install --prefix "$work" --ignore-scripts --no-audit --no-fund --logs-max=0 "$@"
}

# python_packages PACKAGE==VERSION...: installs them for the interpreter $python.
python_packages() {
    python=$work/python/bin/python
    get "a Python environment" python3 -m venv "$work/python"
    get "$*" "$python" -m pip install "$@"
}

# etcd_tool NAME VERSION: sets $tool to etcd, etcdctl or etcdutl of that version.
etcd_tool() {
    local module=go.etcd.io/etcd/$1/v3
    [ "$1" != etcd ] || module=go.etcd.io/etcd/server/v3
    tool=$work/$1-$2/$1
    [ ! -x "$tool" ] || return 0
    mkdir -p "$work/$1-$2"
    cd "$work/$1-$2"
    get "$1 $2" build_go "$tool" "$module" "$module@v$2"
    cd "$work"
}

# start_etcd VERSION FLAG...: a cluster of one member that serves at $endpoint.
start_etcd() {
    local peer
    etcd_tool etcd "$1"
    shift
    free_port
    peer=http://127.0.0.1:$port
    free_port
    endpoint=127.0.0.1:$port
    "$tool" --data-dir "$work/data" --log-level error \
        --listen-client-urls "http://$endpoint" --advertise-client-urls "http://$endpoint" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" \
        --initial-cluster "default=$peer" "$@" >"$work/etcd.log" 2>&1 &
    started+=($!)
    for _ in $(seq 300); do
        ! curl --silent --fail --output /dev/null "http://$endpoint/health?exclude=NOSPACE" || return 0
        sleep 0.1
    done
    echo "etcd does not serve:" >&2
    tail -n 5 "$work/etcd.log" >&2
    exit 1
}

# start_proxy VERSION [FLAG...]: a gRPC proxy for $endpoint that serves at $proxy.
start_proxy() {
    etcd_tool etcd "$1"
    free_port
    proxy=127.0.0.1:$port
    "$tool" grpc-proxy start --endpoints "$endpoint" --listen-addr "$proxy" \
        --advertise-client-url "$proxy" "${@:2}" >"$work/proxy.log" 2>&1 &
    started+=($!)
    curl --silent --fail --retry 30 --retry-delay 1 --retry-connrefused --output /dev/null \
        "http://$proxy/health"
}

# shows COMMAND...: runs it, prints what it says, and compares that with standard input.
shows() {
    cat >"$work/stated"
    # Not in a pipe: what is started there would outlive this script.
    "$@" >"$work/seen" || true
    cat "$work/seen"
    if ! diff -u "$work/stated" "$work/seen" >"$work/difference"; then
        echo "no longer as stated:" >&2
        cat "$work/difference" >&2
        exit 1
    fi
}
