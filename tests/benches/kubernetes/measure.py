#!/usr/bin/env python3
"""Measures what a real Kubernetes control plane with imitated kubelets sends to etcd.

    measure.py --etcd etcd --apiserver kube-apiserver --scheduler kube-scheduler \\
        --controller-manager kube-controller-manager --nodes 20 --pods 300 --churn 12 measured.json

The output is a JSON array with one line for each size. A new measurement replaces that of the same size.
A run takes at least 11 minutes, because the API server first compacts after ten. It needs `ip` and `openssl`.
Everything runs in a new network namespace that has only a loopback device.
"""

import argparse
import base64
import contextlib
import dataclasses
import http.client
import json
import math
import os
import re
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from pathlib import Path
from statistics import fmean

import objects
import summary
from kubelets import API_PORT, CORE, Api, Load
from objects import NAMESPACE, REPLICAS, Json
from wire import Call, Relay

ETCD_PORT, RELAY_PORT = 2379, 2381
ADVERTISED = "10.0.0.1"
CYCLE = 300
"""The period of compactions and of nodes' status reports."""
CLIENT_FLAGS = ("--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect-lease-duration=90s", "--leader-elect-renew-deadline=80s")
"""On a busy machine a leader misses the default deadline, and exits. It still renews every two seconds."""
COUNTERS = {
    "received_bytes": "etcd_network_client_grpc_received_bytes_total",
    "sent_bytes": "etcd_network_client_grpc_sent_bytes_total",
    "puts": "etcd_mvcc_put_total",
    "deletes": "etcd_mvcc_delete_total",
    "revisions": "etcd_debugging_mvcc_current_revision",
}
GAUGES = {
    "watchers": "etcd_debugging_mvcc_watcher_total",
    "watch_streams": "etcd_debugging_mvcc_watch_stream_total",
    "keys": "etcd_debugging_mvcc_keys_total",
    "database_bytes": "etcd_mvcc_db_total_size_in_bytes",
    "database_bytes_in_use": "etcd_mvcc_db_total_size_in_use_in_bytes",
}


def isolate() -> None:
    user, group = os.getuid(), os.getgid()
    os.unshare(os.CLONE_NEWNET | (os.CLONE_NEWUSER if user else 0))
    if user:
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
            Path("/proc/self", name).write_text(text)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # The API server refuses to advertise 127.0.0.1. This also makes the addresses of nodes, pods and services local.
    subprocess.run(["ip", "address", "add", f"{ADVERTISED}/8", "dev", "lo"], check=True)


def ask_etcd(path: str, body: Json | None = None) -> str:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", ETCD_PORT, timeout=60)) as connection:
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None)
        return connection.getresponse().read().decode()


def etcd_is_healthy() -> bool:
    with contextlib.suppress(OSError):
        return '"true"' in ask_etcd("/health")
    return False


def stored() -> Json:
    """Reads every key, so it must not run while etcd's metrics count for a result."""
    everything = base64.b64encode(b"\0").decode()
    sizes = defaultdict(list)
    for pair in json.loads(ask_etcd("/v3/kv/range", {"key": everything, "range_end": everything}))["kvs"]:
        key = base64.b64decode(pair["key"]).decode()
        sizes[Call(0, 0, "get", key).resource].append((len(key), len(base64.b64decode(pair.get("value", "")))))
    return {
        resource: {"keys": len(each), "key": round(fmean(key for key, _ in each)), "value": round(fmean(value for _, value in each))}
        for resource, each in sorted(sizes.items())
    }


class Scrape:
    """etcd's metrics at one moment."""

    def __init__(self) -> None:
        self.at = time.monotonic()
        self.text = ask_etcd("/metrics")

    def __getitem__(self, name: str) -> int:
        return sum(round(float(value)) for value in re.findall(rf"^{name} (\S+)$", self.text, re.MULTILINE))

    def started(self) -> Counter[str]:
        lines = re.findall(r'^grpc_server_started_total\{grpc_method="(\w+)".*\} (\S+)$', self.text, re.MULTILINE)
        return Counter({method: round(float(value)) for method, value in lines})

    def since(self, before: "Scrape") -> Json:
        counters = {name: self[metric] - before[metric] for name, metric in COUNTERS.items()}
        return {"started": self.started() - before.started()} | counters | {name: self[metric] for name, metric in GAUGES.items()}


class Cluster:
    """The servers, the relay and the load."""

    def __init__(self, arguments: argparse.Namespace, directory: Path) -> None:
        self.arguments, self.directory = arguments, directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "cert.pem"]
            + ["-subj", "/CN=localhost", "-addext", f"subjectAltName=IP:127.0.0.1,IP:{ADVERTISED},DNS:localhost"],
            cwd=directory,
            check=True,
            capture_output=True,
        )
        token = secrets.token_hex()
        (directory / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "local", "cluster": {"server": f"https://127.0.0.1:{API_PORT}", "certificate-authority": "cert.pem"}}],
            "users": [{"name": "admin", "user": {"token": token}}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin"}}],
            "current-context": "local",
        }
        (directory / "kubeconfig").write_text(json.dumps(kubeconfig))
        self.api = Api(directory / "cert.pem", token)
        self.load = Load(self.api, arguments.nodes)
        self.relay = Relay(RELAY_PORT, ETCD_PORT)

    def start(self, name: str, *flags: str) -> None:
        with (self.directory / f"{name}.log").open("ab") as log:
            command = [getattr(self.arguments, name), *flags]
            self.processes[name] = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log, env={})

    def kill(self, *names: str) -> None:
        for name in names:
            process = self.processes.pop(name)
            process.kill()
            process.wait()

    def close(self) -> None:
        self.load.stopped.set()
        self.kill(*reversed(self.processes))

    def wait(self, what: str, done: Callable[[], bool], limit: float = 900) -> None:
        print(f"{time.strftime('%T')} waiting for {what}", file=sys.stderr)
        deadline = time.monotonic() + limit
        while not done():
            if self.load.errors:
                raise RuntimeError("the load failed") from self.load.errors[0]
            for name, process in self.processes.items():
                if process.poll() is not None:
                    sys.exit(f"{name} has ended:\n{(self.directory / f'{name}.log').read_text()[-3000:]}")
            if time.monotonic() > deadline:
                sys.exit(f"timed out waiting for {what}")
            time.sleep(0.2)

    def sleep(self, what: str, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.wait(what, lambda: time.monotonic() >= end, math.inf)

    def start_etcd(self) -> None:
        clients, peers = f"http://127.0.0.1:{ETCD_PORT}", "http://127.0.0.1:2380"
        self.start(
            "etcd",
            f"--listen-client-urls={clients}",
            f"--advertise-client-urls={clients}",
            f"--listen-peer-urls={peers}",
            f"--initial-advertise-peer-urls={peers}",
            f"--initial-cluster=default={peers}",
            # As kubeadm sets it.
            "--watch-progress-notify-interval=5s",
        )
        self.wait("etcd", etcd_is_healthy)

    def start_apiserver(self) -> None:
        self.start(
            "apiserver",
            f"--etcd-servers=http://127.0.0.1:{RELAY_PORT}",
            f"--advertise-address={ADVERTISED}",
            "--bind-address=127.0.0.1",
            f"--secure-port={API_PORT}",
            "--tls-cert-file=cert.pem",
            "--tls-private-key-file=key.pem",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=Node,RBAC",
            "--service-account-issuer=https://localhost",
            "--service-account-key-file=cert.pem",
            "--service-account-signing-key-file=key.pem",
            "--service-cluster-ip-range=10.96.0.0/16",
        )
        self.wait("the API server", lambda: self.api.answers("/readyz"))

    def start_controllers(self, *flags: str) -> None:
        keys = ("--root-ca-file=cert.pem", "--service-account-private-key-file=key.pem")
        self.start("controller_manager", *CLIENT_FLAGS, *keys, *flags)

    def window(self, what: str, seconds: float) -> tuple[Scrape, Scrape]:
        before = Scrape()
        self.sleep(what, seconds - (time.monotonic() - before.at))
        after = Scrape()
        self.sleep("the last answers", 1)
        return before, after

    def traffic(self, start: float, end: float) -> Json:
        replacements = sum(start <= at < end for at in self.load.deletions)
        return {"seconds": round(end - start, 2), "replacements": replacements} | summary.traffic(self.relay.between(start, end))

    def report(self, before: Scrape, after: Scrape) -> Json:
        return self.traffic(before.at, after.at) | {"metrics": after.since(before)}

    def fill(self) -> int:
        """Creates the nodes, and a Deployment and a Service for every ten pods. Returns the number of Deployments."""
        pods: int = self.arguments.pods
        applications = math.ceil(pods / REPLICAS)
        self.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}}, "kubectl")
        self.wait("the service account", lambda: self.api.answers(f"{CORE}/serviceaccounts/default"))
        self.load.start()
        self.wait("untainted nodes", lambda: not any(node["spec"].get("taints") for node in self.api.call("GET", "/api/v1/nodes")["items"]))
        for number in range(applications):
            deployment = objects.deployment(number, min(REPLICAS, pods - number * REPLICAS))
            self.api.call("POST", f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments", deployment, "kubectl")
        self.wait("the pods", lambda: len(self.load.ready) == pods)
        for number in range(applications):
            self.api.call("POST", f"{CORE}/services", objects.service(number), "kubectl")
        # A new controller manager has the default limits, and does not merge or drop events because of those of the filling.
        self.kill("controller_manager")
        self.api.call("DELETE", "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager")
        restarted = time.monotonic()
        self.start_controllers()

        def writes(start: float) -> list[Call]:
            return [call for call in self.relay.between(start, math.inf) if call.operation in summary.TXNS]

        self.wait("a leader", lambda: any(call.key.endswith("/kube-controller-manager") for call in writes(restarted)))
        self.sleep("the controllers", 10)
        self.wait("quiet", lambda: all(call.resource in ("leases", "masterleases", "nodes") for call in writes(time.monotonic() - 5)))
        return applications

    def restart(self) -> Json:
        """Kills the API server and starts it again, without its clients."""
        self.load.stop()
        self.kill("scheduler", "controller_manager", "apiserver")
        contents = stored()
        before = Scrape()
        self.start_apiserver()
        ready = Scrape()
        self.sleep("late caches", 10)
        calls = self.relay.between(before.at, ready.at)
        return {
            "stored": contents,
            "until_ready": self.report(before, ready) | {"pages": summary.pages(calls), "watches": summary.watches(calls)},
            "after_ready": self.report(ready, Scrape()),
            "connections": self.relay.open,
        }


def measure(cluster: Cluster, arguments: argparse.Namespace) -> Json:
    result: Json = {"nodes": arguments.nodes, "pods": arguments.pods, "churn_per_hour": arguments.churn, "replicas": REPLICAS}
    cluster.start_etcd()
    start = time.monotonic()
    cluster.start_apiserver()
    result["etcd"] = json.loads(ask_etcd("/version"))["etcdserver"]
    result["kubernetes"] = cluster.api.call("GET", "/version")["gitVersion"]
    cluster.start("scheduler", *CLIENT_FLAGS)
    cluster.start_controllers("--kube-api-qps=100", "--kube-api-burst=100")
    cluster.wait("the controllers", lambda: cluster.api.answers("/api/v1/namespaces/default/serviceaccounts/default"))
    cluster.sleep("the end of the start", 10)
    result["idle"] = cluster.report(*cluster.window("the idle window", arguments.idle))

    cluster.load.churn(cluster.fill(), arguments.churn * arguments.pods / 3600)
    cluster.sleep("steady churn", 10)
    before, after = cluster.window("the window", arguments.time)
    result["window"] = cluster.report(before, after) | {"uptime": round(before.at - start), "connections": cluster.relay.open}
    result["replacement"] = summary.replacement(cluster.relay.between(before.at, after.at))
    result["watches"] = summary.watches(cluster.relay.between(start, after.at))
    result["stored"] = stored()
    if arguments.scrapes:
        arguments.scrapes.mkdir(parents=True, exist_ok=True)
        for name, text in (("before", before.text), ("after", after.text), ("seconds", f"{after.at - before.at:.2f}\n")):
            (arguments.scrapes / f"{name}.txt").write_text(text)

    if not arguments.no_cycle:
        cluster.sleep("a whole cycle", before.at + CYCLE - time.monotonic())
        cluster.wait("a compaction", lambda: any(call.operation == "Compact" for call in cluster.relay.calls))
        cluster.sleep("the end of the compaction", 10)
        end = time.monotonic() - 1
        result["cycle"] = cluster.traffic(end - CYCLE, end)
        result["compactions"] = summary.compactions(cluster.relay.between(start, end), start)
    result["restart"] = cluster.restart()
    return result


def save(path: Path, result: Json) -> None:
    earlier = json.loads(path.read_text()) if path.exists() else []
    sizes = {(each["nodes"], each["pods"]): each for each in [*earlier, result]}
    path.write_text("[\n" + ",\n".join(json.dumps(sizes[size], separators=(",", ":")) for size in sorted(sizes)) + "\n]\n")


def program(text: str) -> Path:
    if not (Path(text).is_file() and os.access(text, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return Path(text).resolve()


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("etcd", "apiserver", "scheduler", "controller-manager"):
        parser.add_argument(f"--{name}", type=program, required=True, metavar="PATH")
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--pods", type=int, required=True)
    parser.add_argument("--churn", type=float, required=True, help="the share of all pods replaced per hour; 1 replaces each once")
    parser.add_argument("--time", type=float, default=120, help="seconds of the steady window (default: 120)")
    parser.add_argument("--idle", type=float, default=60, help="seconds of the window without nodes (default: 60)")
    parser.add_argument("--no-cycle", action="store_true", help="do not wait for a compaction and a whole five-minute cycle")
    parser.add_argument("--scrapes", type=Path, help="a directory for etcd's metrics before and after the steady window")
    parser.add_argument("--trace", type=Path, help="a file for all calls, as lines of JSON")
    parser.add_argument("output", type=Path)
    arguments = parser.parse_args()
    for name in ("nodes", "pods", "churn", "time", "idle"):
        if not 0 < getattr(arguments, name) < math.inf:
            parser.error(f"--{name} must be a positive number")
    if arguments.pods > 100 * arguments.nodes:
        parser.error("--pods must be at most 100 for each node")
    if not arguments.output.parent.is_dir():
        parser.error(f"{arguments.output.parent} is not a directory")
    return arguments


def main() -> None:
    arguments = parse()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    isolate()
    with tempfile.TemporaryDirectory() as directory, contextlib.closing(Cluster(arguments, Path(directory))) as cluster:
        try:
            save(arguments.output, measure(cluster, arguments))
        finally:
            if arguments.trace:
                arguments.trace.write_text("".join(json.dumps(dataclasses.asdict(call)) + "\n" for call in cluster.relay.calls))


if __name__ == "__main__":
    main()
