#!/usr/bin/env python3
"""Holds the sandbox's figures against those of real etcd over Linux's TCP. Prints a Markdown table.

    sudo tests/benches/accuracy/linux.py DETSIM ETCD BENCHMARK DIRECTORY [CONFIGURATION...]

BENCHMARK is etcd's own tool. `etcdctl` must be beside ETCD, and `fio` and `ip` on the PATH. The
members use the disk of DIRECTORY, where all figures stay. What is there is not measured again.
Use a machine with two cores that does nothing else.
"""

import csv
import itertools
import json
import math
import re
import shutil
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path

from configurations import CONFIGURATIONS
from network import Network, address

if len(sys.argv) < 5:
    sys.exit(__doc__)
DETSIM, ETCD, BENCHMARK, DIRECTORY = (Path(path).resolve() for path in sys.argv[1:5])
RUNS = 3
WARM_UP = 2
# The least and the largest ratio of each kind of figure.
LIMITS = {
    "p50": (0.75, 1.25),
    "p99": (0.5, 1.5),
    "outage": (0.5, 1.5),
    "per_s": (1 / 1.5, 1.5),
}


def output(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def bench(path, lines, *options):
    """The figures of one run of a scenario."""
    scenario, table, log = map(path.with_suffix, [".scenario", ".csv", ".log"])
    scenario.write_text("\n".join(lines) + "\n")
    command = [DETSIM, "bench", scenario, "--csv", table, "--out", path, *options]
    with log.open("w") as printed:
        subprocess.run(command, stdout=printed, stderr=printed, check=False)
    rows = csv.DictReader(table.read_text().splitlines())
    return {row["figure"]: float(row["value"]) for row in rows}


def script(config, flags=(), hardware=(), leader=(), faults=()):
    return [
        f"option benchmark {config.options}",
        " ".join(["cluster", *config.names(), *flags]),
        *hardware,
        "start all",
        *leader,
        *(f"workload kv {load}" for load in config.loads),
        f"warm-up {WARM_UP}s",
        *faults,
        f"run {config.seconds}s",
    ]


def simulate(config, path, seed):
    hosts = [*config.names(), "clients"]
    hardware = [output(DETSIM, "bench", "disk", DIRECTORY / "disk.json")]
    relay_us = int((DIRECTORY / "relay-us").read_text())
    for one, other in itertools.combinations(range(len(hosts)), 2):
        latency_us = 500 * config.rtt(one, other) + relay_us
        hardware.append(f"link {hosts[one]} | {hosts[other]} latency={latency_us}us usual")
    leader = ["expect all ready within=1m", "move-leader n1; expect any", "expect leader in n1"]
    statements = {"cut": "partition {} | rest", "heal": "heal", "kill": "kill {}", "start": "start {}"}
    faults = [f"at {at}s " + statements[what].format(who) for at, what, who in config.faults]
    lines = script(config, config.flags, hardware, leader, faults)
    return bench(path, lines, "--server", f"etcd={ETCD}", "--seeds", f"{seed}..{seed}")


class Cluster:
    """Real members, each on a host of the network. The last host is that of the clients."""

    def __init__(self, config, network, directory):
        self.config, self.network, self.directory = config, network, directory
        self.hosts = {name: host for host, name in enumerate(config.names())}
        self.endpoints = [f"{address(host)}:2379" for host in self.hosts.values()]
        self.processes = {}

    def start(self, name):
        peers = {name: f"http://{address(host)}:2380" for name, host in self.hosts.items()}
        client = f"http://{self.endpoints[self.hosts[name]]}"
        flags = [
            f"name={name}",
            f"data-dir={self.directory / name}",
            f"listen-peer-urls={peers[name]}",
            f"initial-advertise-peer-urls={peers[name]}",
            f"listen-client-urls={client}",
            f"advertise-client-urls={client}",
            "initial-cluster=" + ",".join(map("=".join, peers.items())),
            *self.config.flags,
        ]
        command = [ETCD, *(f"--{flag}" for flag in flags)]
        with self.network.on(self.hosts[name]), (self.directory / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, name):
        self.processes[name].kill()
        self.processes[name].wait()

    def cut(self, name, is_cut=True):
        for other in self.hosts.values():
            self.network.set_cut(self.hosts[name], other, is_cut)

    def heal(self, name):
        self.cut(name, False)

    def make_n1_lead(self):
        etcdctl = [ETCD.with_name("etcdctl"), "--command-timeout=60s", "--dial-timeout=60s"]
        etcdctl += ["--endpoints", ",".join(self.endpoints)]
        output(*etcdctl, "endpoint", "health")
        first = json.loads(output(*etcdctl, "endpoint", "status", "-w", "json"))[0]["Status"]
        output(*etcdctl, "move-leader", f"{first['header']['member_id']:x}")
        # Members agree on their version meanwhile.
        time.sleep(1)

    def load(self, path, seed):
        if self.config.benchmark:
            count, arguments = self.config.benchmark
            endpoints = "--endpoints=" + ",".join(self.endpoints[:count])
            printed = output(BENCHMARK, endpoints, "--precise", *arguments.split())
            path.with_suffix(".log").write_text(printed)
            return figures_of_benchmark(printed)
        for at, what, who in self.config.faults:
            threading.Timer(WARM_UP + at, getattr(self, what), [who]).start()
        options = ["--endpoints", ",".join(self.endpoints), "--seeds", f"{seed}..{seed}"]
        return bench(path, script(self.config), *options)


def figures_of_benchmark(printed):
    def after(label):
        return float(re.search(rf"{label}\s+([0-9.e-]+)", printed)[1])

    return {
        "all.p50_ns": 1e9 * after(" 50% in"),
        "all.p99_ns": 1e9 * after(" 99% in"),
        "all.achieved_per_s": after("Requests/sec:"),
    }


def measure(config, path, seed):
    hosts = range(len(config.names()) + 1)
    directory = path.with_suffix(".members")
    directory.mkdir(exist_ok=True)
    with Network([[config.rtt(one, other) / 2000 for other in hosts] for one in hosts]) as network:
        cluster = Cluster(config, network, directory)
        try:
            for name in config.names():
                cluster.start(name)
            with network.on(hosts[-1]):
                cluster.make_n1_lead()
                return cluster.load(path, seed)
        finally:
            for name in cluster.processes:
                cluster.kill(name)
                shutil.rmtree(directory / name, ignore_errors=True)


def runs(config, how):
    for seed in range(1, RUNS + 1):
        saved = DIRECTORY / f"{config.name}-{how.__name__}-{seed}.json"
        if not saved.exists():
            saved.write_text(json.dumps(how(config, saved.with_suffix(""), seed)))
        yield json.loads(saved.read_text())


def compare(config):
    """Prints a row for each figure, and returns whether all are within their limits."""
    sides = [list(runs(config, how)) for how in (measure, simulate)]
    label, is_hit = config.name, True
    for key in config.figures:
        unit = 1e6 if key.endswith("_ns") else 1
        # The length of a fault is the same on both sides, and would hide a wrong recovery.
        offset = 1000 * config.fault_seconds() if "outage" in key else 0
        values = [[run.get(key, math.nan) / unit - offset for run in side] for side in sides]
        real, simulated = map(statistics.median, values)
        ratio = simulated / real if real else math.inf
        least, most = next(limits for kind, limits in LIMITS.items() if kind in key)
        is_within = least <= ratio <= most
        name = key.replace(".", " ").replace("_ns", ", ms").replace("_per_s", ", per second")
        shown = f"{ratio:.2f}" if is_within else f"**{ratio:.2f}**"
        print("|", " | ".join([label, name, *map(with_range, values), shown]), "|", flush=True)
        label, is_hit = "", is_hit and is_within
    return is_hit


def with_range(values):
    figures = [statistics.median(values), min(values), max(values)]
    return "{} ({} to {})".format(*(f"{one:.{0 if one >= 100 else 1}f}" for one in figures))


def main():
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    if not (DIRECTORY / "disk.json").exists():
        subprocess.run(["bash", "-c", output(DETSIM, "bench", "disk")], cwd=DIRECTORY, check=True)
        # The relay wakes a little late. The sandbox is told the round trip that `ping` shows.
        with Network([[0.002] * 2] * 2) as network:
            (DIRECTORY / "relay-us").write_text(f"{1e6 * (network.ping(0, 1) / 2 - 0.002):.0f}")
    print("| configuration | figure | Linux (range) | sandbox (range) | ratio |")
    print("|---|---|--:|--:|--:|")
    names = sys.argv[5:]
    hits = [compare(config) for config in CONFIGURATIONS if config.name in names or not names]
    print(f"\n{sum(hits)} of {len(hits)} configurations have all their figures within the limits.")


if __name__ == "__main__":
    main()
