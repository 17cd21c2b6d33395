"""The configurations of linux.py. They were chosen after the model was frozen: do not tune on them.
"""

from dataclasses import dataclass, field

WRITES = ("write.p50_ns", "write.p99_ns")
BOTH = (*WRITES, "get.p50_ns", "get.p99_ns")
CLOSED_LOOP = ("all.p50_ns", "all.p99_ns", "all.achieved_per_s")


@dataclass
class Configuration:
    name: str
    # A letter for the zone of each member. n1 leads.
    zones: str
    # The settings of each `workload kv`.
    loads: list
    figures: tuple
    # Round trips in milliseconds, by pairs of zones in alphabetical order. All others take 2 ms.
    rtts: dict = field(default_factory=dict)
    client_zone: str = "a"
    seconds: int = 5
    options: str = ""
    flags: tuple = ()
    # Each is the seconds after the warm-up, a method of `Cluster`, and a member.
    faults: tuple = ()
    # If etcd's `benchmark` sends the real load: to how many members, and with what arguments.
    benchmark: tuple = ()

    def names(self):
        return [f"n{number + 1}" for number in range(len(self.zones))]

    def rtt(self, one, other):
        zones = self.zones + self.client_zone
        return self.rtts.get("".join(sorted(zones[one] + zones[other])), 2)

    def fault_seconds(self):
        return self.faults[-1][0] - self.faults[0][0]


def apart(rtt):
    return {"ab": rtt, "ac": rtt, "bc": rtt}


CONFIGURATIONS = [
    Configuration("one-region", "abc", ["rate=400/s"], BOTH, apart(4)),
    Configuration("far-leader", "cab", ["rate=300/s"], BOTH, {"ab": 3, "ac": 24, "bc": 24}),
    Configuration("five-members", "aabbc", ["rate=150/s"], BOTH, {"ab": 16, "ac": 70, "bc": 56}),
    Configuration(
        "far-clients",
        "aaa",
        ["rate=60/s size=48KB keys=20 via=n1"],
        BOTH,
        {"az": 40},
        client_zone="z",
    ),
    # Chosen last, to count in place of `far-clients`: see the README.
    Configuration(
        "far-benchmark",
        "aaa",
        ["clients=6 reads=0% keys=100 key-size=8 size=32KB via=n1"],
        CLOSED_LOOP,
        {"az": 50},
        client_zone="z",
        benchmark=(1, "--clients=6 put --val-size=32768 --key-space-size=100 --total=1200"),
    ),
    Configuration("many-bytes", "abc", ["rate=50/s reads=0% size=128KB via=n1"], WRITES, apart(80)),
    Configuration(
        "rare-megabytes",
        "abc",
        ["rate=1/s reads=0% size=1MB via=n1"],
        WRITES,
        apart(50),
        seconds=12,
    ),
    Configuration(
        "leader-cut-off",
        "abc",
        ["rate=100/s"],
        ("outage_ns",),
        apart(20),
        seconds=6,
        options="client-timeout=1s",
        faults=((1, "cut", "n1"),),
    ),
    Configuration(
        "long-partition",
        "abc",
        ["rate=100/s reads=0% size=2KB via=n1", "rate=40/s reads=100% via=n3"],
        ("get.outage_ns",),
        apart(30),
        seconds=37,
        options="no-failover",
        faults=((1, "cut", "n3"), (31, "heal", "n3")),
    ),
    Configuration(
        "snapshot-catch-up",
        "abc",
        ["rate=60/s reads=0% size=64KB via=n1", "rate=40/s reads=100% key-size=20 via=n3"],
        ("get.outage_ns",),
        {"ab": 10, "ac": 100, "bc": 100},
        seconds=22,
        options="no-failover",
        flags=("snapshot-count=100", "snapshot-catchup-entries=400"),
        faults=((1, "kill", "n3"), (13, "start", "n3")),
    ),
    Configuration(
        "benchmark-1-client",
        "abc",
        ["clients=1 reads=0% keys=1 key-size=8 size=256 via=n1"],
        CLOSED_LOOP,
        apart(6),
        benchmark=(1, "put --val-size=256 --total=600"),
    ),
    Configuration(
        "benchmark-100-clients",
        "abc",
        ["clients=100 reads=0% keys=10000 key-size=8 size=256"],
        CLOSED_LOOP,
        apart(20),
        options="connections=10",
        benchmark=(
            3,
            "--clients=100 --conns=10 put --val-size=256 --key-space-size=10000 --total=10000",
        ),
    ),
]
