//! The profiles of long runs that are about clients of other kinds, rare flags, and what operators
//! get wrong.

use super::{LOSSES, LOSSES_WITHOUT_SYNCS, PLAIN, SwarmProfile};

/// What these profiles expect has been compared with etcd only in part.
const SIMULATED: &str = "needs internals";

/// Ends the drawn faults, and waits until the cluster may be changed.
const HEALTHY: &str = "run 1s\nheal\nexpect all ready within=60s\
                       \nwait 5s\nexpect leader within=60s\nwait 1s";

const AS_ROOT: &str = "user add root password=root timeout=60s\nuser grant root root timeout=60s\
                       \nauth enable timeout=60s\nlogin root password=root timeout=60s";

/// A new member takes the place of `n3`, which is down.
const REPLACED: &str = "wait 6s\nmember-remove n3 via=leader timeout=60s\nwait 1s\
                        \nmember-add n3 via=leader timeout=60s\nwait 1s\
                        \nstart n3 wipe state=existing\nexpect all ready within=60s";

const FEW_WRITES: &str = "workload register clients=4 rate=20/s";

/// These profiles.
pub const PROFILES: &[SwarmProfile] = &[
    SwarmProfile {
        name: "clients of all kinds",
        goal: "watch-progress",
        turns: 3,
        sizes: &[1, 3, 3],
        flags: "compat-version={3.6|3.7} metrics={basic|extensive} enable-pprof={true|false} \
                {|grpc-keepalive-interval=1s grpc-keepalive-timeout=5s} \
                {|cors=http://localhost:8080 host-whitelist=localhost} \
                {|enable-distributed-tracing=true distributed-tracing-sampling-rate=500000} \
                {|warning-apply-duration=1ms} {|feature-gates=StopGRPCServiceOnDefrag=true}",
        lines: &[
            SIMULATED,
            "option database=pages wire=bytes dialects",
            "workload watch watchers=8 rate=30/s shared=50% invalid=10% large={1KB|64KB}",
            "workload {mixed rate=50/s value={16|4KB}|lease|election service=100% observers=4}",
            "? nemesis defragment targets=one every=1s..3s",
            "? nemesis {restart|{clients|partition} for=500ms..6s} every=1s..3s",
            "run 8s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "clients of all kinds log in",
        goal: "request-denied",
        sizes: &[1, 3],
        without: LOSSES,
        flags: "bcrypt-cost=4 compat-version=3.7 metrics=extensive",
        lines: &[
            SIMULATED,
            "option wire=bytes dialects",
            FEW_WRITES,
            HEALTHY,
            "settle",
            AS_ROOT,
            "workload auth rate=50/s changes=10/s",
            "workload {election service=100% observers=4|watch rate=20/s\
             |mixed rate=50/s keys=40 streams=50%}",
            "? nemesis {restart|{partition|slow-link} for=500ms..3s} every=1s..3s",
            "run 6s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "operators who log in",
        goal: "conf-change",
        sizes: &[3],
        without: LOSSES,
        flags: "bcrypt-cost=4 strict-reconfig-check=false",
        lines: &[
            SIMULATED,
            "option database=pages",
            FEW_WRITES,
            HEALTHY,
            "settle",
            AS_ROOT,
            "user add robot timeout=60s\nauth status timeout=60s",
            "kill n3\nwait 6s\nmember-remove n3 via=leader timeout=60s\nwait 1s",
            "member-promote n3 via=follower; expect any",
            "member-add n3 learner via=leader timeout=60s",
            "member-promote n3 via=follower; expect any",
            "member-promote n2 via=n1; expect any\nmember-promote n1 via=n2; expect any",
            "start n3 wipe state=existing\nexpect n3 ready within=60s\nwait 1s",
            "status via=n3; expect any",
            "? move-leader n1 timeout=60s\n{kill|pause} n1\
             \nmember-promote n3 via=n2 timeout=20s; expect any\
             \nheal\nstart all\nexpect all ready within=60s\nwait 6s",
            "member-promote n3 via=follower timeout=60s; expect any",
            "workload mixed clients=4 rate=50/s",
            "nemesis calls what=hash,member-list,defragment,alarm-list,status every=20ms..200ms",
            "? nemesis {restart|move-leader} every=500ms..2s",
            "at 2s hash database via={each}",
            "run 4s",
            "heal\nexpect all ready within=60s\nwait 5s\nexpect leader within=60s\nwait 1s\nsettle",
            "? login root password=root timeout=60s\nauth disable timeout=60s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "starts with wrong flags",
        goal: "start-refused",
        sizes: &[3, 4, 5],
        without: LOSSES,
        lines: &[
            SIMULATED,
            FEW_WRITES,
            HEALTHY,
            // A new leader would not know what it had promised.
            "move-leader n1 timeout=60s\nwait 1s\nkill n3\nwait 6s",
            "? start n3 wipe state=new\nexpect n3 exits code=1 log=\"already been bootstrapped\"",
            "? start n3 wipe state=existing\nexpect n3 exits code=2 log=\"is out of range\"",
            // A member that still looks active is removed only after five seconds of health.
            "wait 1s\nmember-remove n3 via=leader timeout=60s\nwait 1s",
            "start n3 wipe state=existing\nexpect n3 exits code=1 log=\"member count is unequal\"",
            "member-add n3 via=leader timeout=60s\nwait 1s",
            "? start n3 wipe state={new|existing} name=other initial-cluster=n3=${n3.peer}\
             \nexpect n3 exits code=1",
            "? start n3 wipe state={new|existing} initial-cluster=n3=${n3.peer},n2=${n3.peer}\
             \nexpect n3 exits code=1",
            "? start n3 wipe state=existing initial-cluster=n3=${n3.peer}\
             \nexpect n3 exits code=1 log=\"cannot fetch cluster info\"",
            "? start n3 wipe initial-cluster=n3=${n3.peer} \
             initial-advertise-peer-urls={|${n3.peer},}http://10.9.9.9:2380\
             \nexpect n3 exits code=1 log=\"but missing from\" within=60s",
            "? start n3 wipe initial-cluster=n3\nexpect n3 exits code=1",
            // It asks a member that does not answer first.
            "? let slow = follower\npause slow\nstart n3 wipe state=existing\nwait 20s\
             \nresume slow\nat 0s kill n3\nrun 1ms\nwait 6s\nmember-remove n3 via=leader timeout=60s\
             \nwait 1s\nmember-add n3 via=leader timeout=60s\nwait 1s",
            "start n3 wipe state=existing\nexpect all ready within=60s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "names that resolve late",
        goal: "member-replaced",
        sizes: &[3],
        without: LOSSES,
        lines: &[
            SIMULATED,
            "option database=pages",
            FEW_WRITES,
            HEALTHY,
            "kill n3\nwait 6s\nmember-remove n3 via=leader timeout=60s\nwait 1s",
            "member-add n3 via=leader timeout=60s\nwait 1s",
            "? start n3 wipe initial-cluster=n3=http://n3.test:2380\
             \nexpect n3 exits code=1 log=\"no such host\" within=40s",
            "resolve n1.test to=10.9.9.9",
            "start n3 wipe state=existing \
             initial-cluster=n1=http://n1.test:2380,n2=${n2.peer},n3=${n3.peer}\
             \nexpect n3 exits code=1 log=\"no match found for existing member\" within=60s",
            "resolve n1.test to=n1",
            "start n3 wipe state=existing \
             initial-cluster=n1=http://n1.test:2380,n2=${n2.peer},n3=http://n3.test:2380",
            "wait {100ms|3s|20s}\nresolve n3.test to=n3\nexpect all ready within=60s",
            "settle\nsave saved via=n1 timeout=30s\nkill all",
            "restore n1 wipe from=saved token=second initial-cluster=n1={http://n4.test:2380\
             |${n2.peer}}; expect fail \"missing from\"",
            "restore {members} wipe from=saved token=second bump-revision=1000000 mark-compacted \
             initial-cluster=n1=http://n1.test:2380,n2=${n2.peer},n3=${n3.peer}",
            "start all\nexpect all ready within=60s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "files damaged again and again",
        goal: "disk-ended-a-member",
        turns: 2,
        sizes: &[3],
        without: LOSSES,
        flags: "snapshot-count={20|10000} snapshot-catchup-entries=5",
        lines: &[
            SIMULATED,
            "option database=pages wal-segment=64KB",
            "workload mixed clients=4 rate=100/s keys={8|200} value={16|1KB}",
            HEALTHY,
            "settle\nkill n3\ndisk n3 remember\ncut n3 | rest",
            "20x disk n3 {corrupt-middle|corrupt-middle|rot|rot-index|rot-index|rot-meta}\
             \nstart n3\nat 200ms kill n3\nrun 250ms\ndisk n3 roll-back",
            "disk n3 {lose-log|lose-database|lose-first-segment|truncate-database|zero-database}",
            "start n3\nat 200ms kill n3\nrun 250ms\nheal",
            REPLACED,
        ],
    },
    SwarmProfile {
        name: "a log directory that is not mounted",
        goal: "start-refused",
        sizes: &[1],
        without: LOSSES,
        flags: "wal-dir=log snapshot-count={20|10000} snapshot-catchup-entries=5 \
                quota-backend-bytes={-1|0|9000000000}",
        lines: &[
            SIMULATED,
            "option database=pages",
            "workload mixed clients=4 rate=100/s",
            HEALTHY,
            "{kill|stop} n1",
            "start n1 wal-dir=elsewhere\nexpect n1 exits code=2",
            "start n1 wal-dir=log\nexpect n1 ready within=60s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "a value that rots before a start",
        goal: "member-replaced",
        sizes: &[3],
        without: LOSSES,
        flags: "auto-compaction-retention=0 feature-gates=InitialCorruptCheck=true",
        lines: &[
            SIMULATED,
            "option database=pages",
            FEW_WRITES,
            HEALTHY,
            "settle\nput rotting v size=64 timeout=60s\nwait 1s",
            "kill n3\nexpect leader within=60s\ndisk n3 rot-value\nstart n3",
            "expect n3 exits code=1 log=\"found data inconsistency with peers\"",
            REPLACED,
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "values that cannot be read",
        goal: "disk-ended-a-member",
        sizes: &[3],
        flags: "compat-version=3.7",
        lines: &[
            SIMULATED,
            "option database=pages stored-values=uncached",
            "workload mixed clients=4 rate=100/s keys=60 value={16|4KB} padding=6MB streams=30%",
            "? workload {watch rate=30/s|lock service=100%}",
            "nemesis read-error every=300ms..1s for=200ms..1s",
            "? nemesis restart every=500ms..2s",
            "run 6s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "no syncs",
        goal: "log-applied-again",
        sizes: &[1, 3],
        without: LOSSES_WITHOUT_SYNCS,
        flags: "unsafe-no-fsync=true snapshot-count=20 snapshot-catchup-entries=5",
        lines: &[
            SIMULATED,
            "option database=pages",
            "workload mixed clients=4 rate=100/s value={16|4KB} padding=6MB",
            "nemesis kill targets=one,all every=500ms..2s for=100ms..2s",
            "? nemesis defragment every=500ms..2s",
            "run 6s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "members of 3.5",
        goal: "learner-promoted",
        sizes: &[3],
        without: LOSSES,
        flags: "compat-version=3.5 snapshot-count={10|50} strict-reconfig-check=false",
        lines: &[
            SIMULATED,
            "option database=pages wire={messages|bytes}",
            "workload mixed clients=4 rate=20/s",
            "? workload {lease|watch rate=10/s require-leader=100%}",
            HEALTHY,
            "save saved timeout=30s\ndowngrade validate 3.4; expect any",
            "kill n3\nwait 6s\nmember-remove n3 via=leader timeout=60s\nwait 1s",
            "member-add n3 learner via=leader timeout=60s\nwait 1s",
            "start n3 wipe state=existing\nexpect all ready within=60s\nwait 6s",
            "member-promote n3 via=leader timeout=60s; expect any",
            "? member-update n3 urls=${n3.peer} via=leader timeout=60s",
            "settle",
            FEW_WRITES,
            "restart {each} compat-version=3.6\nexpect all ready within=60s\nwait 2s",
            "? wait 6s\nkill n2\nwait 6s\nmember-remove n2 via=leader timeout=60s\nwait 1s\
             \nmember-add n2 via=leader timeout=60s\nwait 1s\nstart n2 wipe state=existing\
             \nexpect n2 exits code=1 log=\"incompatible with current running cluster\"\
             \nstart n2 wipe state=existing compat-version=3.6\nexpect all ready within=60s",
        ],
        ..PLAIN
    },
];
