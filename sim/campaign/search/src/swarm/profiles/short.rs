//! The profiles of short runs: each keeps one part of a server busy, and interrupts it often.

use super::{LOSSES, PLAIN, SwarmProfile};

/// All profiles of short runs.
pub const PROFILES: &[SwarmProfile] = &[
    SwarmProfile {
        name: "a single member",
        goal: "log-applied-again",
        turns: 2,
        sizes: &[1],
        without: LOSSES,
        lines: &[
            "workload {register clients=8 keys=4|mixed clients=8 reads=20%|set clients=8} \
             rate={100/s|200/s}",
            "nemesis {power-loss busy={0%|50%}|power-loss|kill|kill-at at=write,sync count=6} \
             every=100ms..700ms for=10ms..200ms",
            "run 6s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "members that die while they write",
        goal: "log-applied-again",
        turns: 3,
        sizes: &[3],
        without: LOSSES,
        lines: &[
            "workload {mixed clients=8 reads=10%|set clients=8 reads=10%|append} \
             rate={100/s|200/s}",
            "nemesis {kill|power-loss|kill-at at=write,sync,name count=20} \
             targets={one|one,all|all} every={300ms..1s|700ms..1500ms} for=20ms..300ms",
            "run 8s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "interrupted defragmentations",
        goal: "defragmented",
        turns: 2,
        sizes: &[1, 3],
        without: LOSSES,
        lines: &[
            "workload mixed clients=8 rate={100/s|200/s} reads=10%",
            "nemesis defragment targets=all every={20ms..100ms|100ms..400ms}",
            "nemesis {kill-at at=name count=3|kill-at at=sync,write count=20|kill|power-loss} \
             every=100ms..600ms for=100ms..400ms",
            "run 6s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "interrupted compactions",
        goal: "hash-after-compaction",
        turns: 2,
        sizes: &[1, 1, 3],
        without: LOSSES,
        flags: "compaction-batch-limit={1|3|10|1000}",
        lines: &[
            "workload mixed clients={1|2|4} rate={5/s|20/s|50/s} keys={2|8} reads=20% leases=0% \
             deletes=40% compactions={5%|20%}",
            "nemesis calls what=compact every=20ms..200ms",
            "nemesis {kill-at at=sync count=8|kill-at at=write count=20|kill|power-loss} \
             targets={one|all} every=50ms..500ms for=100ms..400ms",
            "run 12s",
        ],
    },
    SwarmProfile {
        name: "the past and its compaction",
        goal: "read-compacted",
        sizes: &[1, 3, 3],
        without: LOSSES,
        lines: &[
            "workload mixed clients=8 rate=100/s keys=8 compactions={3%|10%} deletes={0%|30%}",
            "nemesis {kill|partition} every=1s..3s for=100ms..1s",
            "run 6s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "watchers and compactions",
        goal: "compaction-met-watch",
        turns: 3,
        sizes: &[1, 1, 3],
        without: LOSSES,
        lines: &[
            "workload watch watchers={8|16} rate={20/s|50/s|100/s} keys={2|8} large=16 \
             open={50ms..300ms|200ms..2s} compact={50ms..300ms|200ms..1s}",
            "nemesis {kill targets=one,all for=20ms..200ms|reset clients=100%\
             |pause for=50ms..500ms} every=300ms..1500ms",
            "run 8s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "slow watchers",
        goal: "watch-progress",
        turns: 2,
        sizes: &[1, 1, 3],
        without: LOSSES,
        lines: &[
            "workload watch watchers={8|24} rate={100/s|200/s} keys=4 large={8KB|32KB} open=2s..6s \
             slow={4KB|48KB} shared={30%|100%} slow-shared={0%|100%} slow-beside={0%|100%}\
             {| compact=50ms..300ms| compact=500ms..2s}",
            "nemesis {narrow clients=100% bandwidth=16KB|clients direction=out\
             |slow-link clients=100%} every=200ms..1s for=500ms..3s",
            "run 8s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "watchers of a member that was away",
        goal: "watched-across-snapshot",
        turns: 3,
        sizes: &[3],
        without: LOSSES,
        flags: "snapshot-count={10|20}",
        lines: &[
            "workload watch {watchers=12 rate=50/s|watchers=40 rate=20/s} large=16 open=5s..20s",
            "run 1s",
            "heal",
            "expect all ready within=60s",
            "wait 500ms",
            "let late = follower",
            "cut late | rest",
            "wait {1s|3s}",
            // A member that has started again has no entries before its snapshot, however many its
            // release would have kept for followers.
            "kill rest",
            "start rest",
            "wait 2s",
            "heal",
            "wait 3s",
        ],
    },
    SwarmProfile {
        name: "members that stand still",
        goal: "stale-leader-asked",
        turns: 3,
        sizes: &[3],
        without: LOSSES,
        lines: &[
            "option client-timeout={2s|5s}",
            "workload register clients={12|24} rate=200/s keys={1|2}",
            "nemesis pause targets={leader|one|one,majority} every={50ms..600ms|500ms..2s} \
             for={100ms..700ms|500ms..1500ms}",
            "? nemesis slow-link targets=follower latency=150ms..700ms every=200ms..1s for=1s..3s",
            "run 10s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "leaders that change",
        goal: "leader-lost-in-flight",
        sizes: &[3, 3, 5],
        lines: &[
            "workload {register clients=8 keys=2|append|wr} rate=100/s",
            "nemesis {partition shape=leader|one-way|kill targets=leader} every=200ms..1s \
             for=300ms..1500ms",
            "? nemesis move-leader every=200ms..1s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "leases and slow leaders",
        goal: "lease-outlived-leader",
        sizes: &[3],
        lines: &[
            "workload {lease clients=8 ttl=1s..3s|lock ttl=1s..3s|election ttl=1s..3s}",
            "nemesis {pause|hang|partition shape=leader|kill} every=500ms..2s for=500ms..4s",
            "run 15s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "snapshots on their way",
        goal: "snapshot-installed",
        sizes: &[3],
        flags: "snapshot-count=10 snapshot-catchup-entries={1|5} max-wals={1|5}",
        lines: &[
            "workload mixed clients=4 rate=50/s value={16|4KB}",
            "nemesis left-behind count=12 every=100ms..500ms for=1s..2s",
            "? nemesis kill targets=leader every=500ms..2s for=20ms..200ms",
            "run 10s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "members that come and go",
        goal: "conf-change",
        sizes: &[3, 4],
        flags: "strict-reconfig-check={true|false}",
        lines: &[
            "workload {register|mixed|watch} rate=20/s",
            "nemesis membership every=200ms..1s for=1s..2s",
            "? nemesis kill targets=leader,one every=1s..3s for=100ms..1s",
            "run 15s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "operators",
        goal: "defragmented",
        sizes: &[1, 3],
        flags: "{quota-backend-bytes=1000000|corrupt-check-time=500ms}",
        lines: &[
            "workload {mixed rate=50/s value=4KB|watch watchers=2 rate=1/s large=1200KB}",
            "nemesis calls what=compact,hash,member-list,member-update,defragment,alarm-list,\
             alarm-disarm,status,lease-list every=20ms..300ms",
            "nemesis {kill for=100ms..500ms|restart} every=1s..3s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "restored for new clients",
        goal: "restored",
        turns: 1,
        sizes: &[1, 3],
        without: LOSSES,
        flags: "token=first",
        lines: &[
            "option database=pages",
            "workload {mixed|kubernetes} rate=20/s",
            "run 3s",
            "heal",
            "expect all ready within=60s",
            "wait 3s",
            "save saved timeout=30s",
            "settle",
            "kill all",
            "restore {members} wipe from=saved token=second",
            "start all",
            "expect all ready within=60s",
            "workload mixed clients=4 rate=50/s",
            "wait 2s",
        ],
    },
];
