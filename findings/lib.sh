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
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/free_port.sh"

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

# syncobj_program VERSION: saves the program on standard input as $program for $python, which has
# PySyncObj and a module `cluster`. Its network keeps the order of messages and loses none.
syncobj_program() {
    program=$work/program.py
    cat >"$program"
    cat >"$work/cluster.py" <<'END'
import collections
import itertools
import time

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
from pysyncobj.node import Node
from pysyncobj.transport import Transport

OUTCOMES = {code: name for name, code in vars(FAIL_REASON).items() if name.isupper()}


class Port(Transport):
    def __init__(self, name, queues):
        super().__init__(None, None, [])
        self.name, self.queues = name, queues

    def send(self, node, message):
        self.queues[self.name, node.id].append(message)
        return True


class Cluster:
    """One node for each letter of `names`, each with a replicated object of the given kind."""

    def __init__(self, names, kind, **options):
        self.queues = collections.defaultdict(collections.deque)
        self.ports = {name: Port(name, self.queues) for name in names}
        self.state = {name: kind() for name in names}
        self.nodes, self.links = {}, set()
        for name in names:
            self.nodes[name] = SyncObj(
                Node(name), [Node(other) for other in names if other != name],
                SyncObjConf(autoTick=False, **options), [self.state[name]],
                transport=self.ports[name])
        self.connect(names)

    def connect(self, names):
        """Only these reach each other from now on. Other messages wait."""
        self.links = set(itertools.permutations(names, 2))
        for one, other in itertools.permutations(self.ports, 2):
            if (one, other) in self.links:
                self.ports[one]._onNodeConnected(Node(other))
            else:
                self.ports[one]._onNodeDisconnected(Node(other))

    def run(self, names, rounds=100):
        """Each round delivers one message on each link, and ticks the named nodes."""
        for _ in range(rounds):
            for sender, receiver in sorted(self.links):
                if queue := self.queues[sender, receiver]:
                    self.ports[receiver]._onMessageReceived(Node(sender), queue.popleft())
            for name in names:
                self.nodes[name].doTick()
            time.sleep(0.005)

    def elect(self, name):
        self.run(name, 400)
        assert self.nodes[name]._isLeader()
END
    python_packages "pysyncobj==$1"
}

# liferaft_program VERSION: saves the program on standard input as $program for Node, which has a
# module `cluster.mjs`. Nodes keep their logs in memory and campaign only on `promote()`.
liferaft_program() {
    program=$work/program.mjs
    cat >"$program"
    cat >"$work/cluster.mjs" <<'END'
import { setTimeout as sleep } from 'timers/promises';
import Raft from '@markwylde/liferaft';
import Log from '@markwylde/liferaft/log.js';
import memdown from 'memdown';

export async function settle() {
  for (let round = 0; round < 200; round++) await sleep(5);
}

// One node for each letter of `names`. A request is lost unless `connected(from, to)`.
export function cluster(names, connected = () => true) {
  const options = { Log, adapter: memdown, 'election min': 1e6, 'election max': 1e6 };
  const nodes = [...names].map(address => new Raft({ address, ...options }));
  for (const node of nodes) {
    node.applied = [];
    node.leads = () => node.state === Raft.LEADER;
    node.on('commit', command => node.applied.push(command));
    for (const peer of nodes) {
      node.join(peer.address, (packet, reply) => {
        if (connected(node.address, peer.address)) {
          setImmediate(() => peer.emit('data', packet, async answer => reply(null, await answer)));
        }
      });
    }
  }
  return nodes;
}
END
    node_packages "@markwylde/liferaft@$1" memdown@6.1.1
}

# raftos_program VERSION: saves the program on standard input as $program for $python, which has
# raftos and a module `cluster`. No timer fires, and the program delivers each datagram.
raftos_program() {
    program=$work/program.py
    cat >"$program"
    cat >"$work/cluster.py" <<'END'
import asyncio
import copy
import os

import raftos
from raftos.state import Leader, State

# raftos looks for this exception where it was before Python 3.8.
asyncio.futures.InvalidStateError = asyncio.InvalidStateError
raftos.configure({'log_path': os.path.dirname(__file__), 'heartbeat_interval': 1000})
nodes, wire = {}, []


class Port:
    def __init__(self, name, names):
        self.host, self.port, self.loop = name, 1, asyncio.get_running_loop()
        self.cluster = [(other, 1) for other in names if other != name]
        self.cluster_count = len(self.cluster)

    async def send(self, data, to):
        wire.append((to[0], dict(copy.deepcopy(data), sender=(self.host, 1))))

    def broadcast(self, data):
        for to in self.cluster:
            self.loop.create_task(self.send(data, to))


def start(names):
    """One node for each letter. `raftos.Replicated` uses the first."""
    for name in names:
        # raftos keeps the leader in the class, so each node needs its own.
        kind = type(name, (State,), {'leader': None}) if nodes else State
        nodes[name] = kind(Port(name, names))
        nodes[name].start()
    return nodes.values()


async def take():
    """Takes the datagrams that are under way off the network."""
    for _ in range(10):
        await asyncio.sleep(0)
    taken, wire[:] = wire[:], []
    return taken


def deliver(datagrams, names):
    for to, data in datagrams:
        if to in names:
            nodes[to].request_handler(data)


async def run(names):
    """Lets the named nodes talk for three heartbeats. Datagrams to others are lost."""
    for _ in range(3):
        for name in names:
            if isinstance(nodes[name].state, Leader):
                nodes[name].state.heartbeat()
        while datagrams := await take():
            deliver(datagrams, names)
END
    # Its pinned `cryptography` is optional, and only used on a real network.
    python_packages --no-deps "raftos==$1" msgpack-python==0.5.6
}

# pyraftlog_program VERSION: saves the program on standard input as $program for $python, which has
# pyraftlog and a module `cluster`. The program delivers each message.
pyraftlog_program() {
    program=$work/program.py
    cat >"$program"
    cat >"$work/cluster.py" <<'END'
import logging

from pyraftlog.node import NODE_MODE_ACTIVE, Node
from pyraftlog.storage import Storage

logging.disable()


def start(names):
    return [Node(NODE_MODE_ACTIVE, name, list(names), Storage()) for name in names]


def elect(node, voter):
    node.on_timeout_follower(None, node.get_leader() or voter.name)
    node.on_message(voter.on_message(node.state.vote_request_message(node, voter.name)))
END
    # Later versions of pip may refuse the way in which pyraftlog states its requirements.
    python_packages pip==24.0
    get pyraftlog "$python" -m pip install "pyraftlog==$1" msgpack==1.1.0 redis==5.2.1
}

# patroni_raft_program VERSION: saves the program on standard input as $program for $python, which
# has Patroni and a module `cluster`: the raft stores `one` and `two`, at the program's arguments.
patroni_raft_program() {
    program=$work/program.py
    cat >"$program"
    cat >"$work/cluster.py" <<'END'
import os
import sys

from patroni.dcs import get_dcs


def connect(name, own, other):
    return get_dcs({'scope': 'db', 'name': name, 'ttl': 30, 'loop_wait': 10, 'retry_timeout': 10,
                    'raft': {'self_addr': own, 'partner_addrs': [other],
                             'data_dir': os.path.dirname(__file__)}})


one, two = connect('one', *sys.argv[1:]), connect('two', *reversed(sys.argv[1:]))
assert any(one.initialize(sysid='id') for _ in range(3))
END
    python_packages "patroni==$1" pysyncobj==0.3.17 psycopg2-binary==2.9.10
}

# pyraft_program VERSION: saves the program on standard input as $program for $python, which has
# pyraft and a module `cluster`. Nodes talk over loopback and keep their files in $work.
pyraft_program() {
    program=$work/program.py
    cat >"$program"
    cat >"$work/cluster.py" <<'END'
import contextlib
import logging
import os
import socket
import time

from pyraft.raft import RaftNode

logging.disable()
os.chdir(os.path.dirname(__file__))


def address():
    """A node needs two ports in a row."""
    while True:
        with socket.socket() as one, socket.socket() as two, contextlib.suppress(OSError):
            one.bind(('127.0.0.1', 0))
            port = one.getsockname()[1]
            two.bind(('127.0.0.1', port + 1))
            return f'127.0.0.1:{port}'


def until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@contextlib.contextmanager
def running(name, leader=None, checkpoint=None):
    """A node that joins the leader, or else leads a cluster of its own."""
    node = RaftNode(name, address(), {leader.nid: leader.addr} if leader else {})
    if checkpoint:
        assert node.load(checkpoint)
    node.start()
    try:
        until(lambda: leader or node.state == 'l')
        yield node
    finally:
        node.shutdown()
        node.join()
END
    python_packages --no-deps "pyraft==$1"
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

# start_proxy VERSION: a gRPC proxy for $endpoint that serves at $proxy.
start_proxy() {
    etcd_tool etcd "$1"
    free_port
    proxy=127.0.0.1:$port
    "$tool" grpc-proxy start --endpoints "$endpoint" --listen-addr "$proxy" \
        --advertise-client-url "$proxy" >"$work/proxy.log" 2>&1 &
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
