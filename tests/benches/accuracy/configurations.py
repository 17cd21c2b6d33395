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
    cores: int = 2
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


CONFIGURATIONS = [
    Configuration("t1", "aaa", ["rate=100/s"], BOTH, seconds=3),
    Configuration("t2", "a", ["clients=1 reads=0% keys=1 size=8"], CLOSED_LOOP, seconds=2, benchmark=(1, "put --total=500")),
    Configuration("t3", "aaa", ["rate=50/s via=n3"], ("get.outage_ns",), seconds=7, options="no-failover", faults=((1,"cut","n3"),(4,"heal","n3"))),
]
