//! The profiles of long runs. Long because it is one list, which seeds rotate through.

use super::{LOSSES, PLAIN, SwarmProfile};

/// All profiles of long runs.
pub const PROFILES: &[SwarmProfile] = &[
    SwarmProfile {
        name: "snapshots on their way",
        goal: "snapshot-installed",
        turns: 3,
        sizes: &[3, 5],
        flags: "snapshot-count={10|50} snapshot-catchup-entries={1|5|10} max-wals={1|5}",
        lines: &[
            "option database=pages",
            "? workload watch watchers=12 rate=100/s open={5s..15s|20s..40s}",
            "workload {register clients=4 rate=100/s keys=8|mixed clients=4 rate=100/s value=4KB}",
            "nemesis left-behind count=8 every=500ms..2s for=2s..4s",
            "? nemesis kill targets=one every=1s..4s for={100ms..1s|3s..5s}",
            "? nemesis kill-at targets=one at=write,sync,name count=20 \
             every=300ms..1s for=100ms..1s",
            "? nemesis slow-disk targets=one latency=100ms..500ms every=1s..5s for=2s..5s",
            "? nemesis defragment targets=all every=200ms..2s",
            "? nemesis reset targets=one every=300ms..2s",
            "? nemesis narrow targets=one bandwidth=16KB every=500ms..3s for=2s..8s",
            "? nemesis move-leader every=1s..4s",
            "run 30s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "a snapshot on its way",
        goal: "snapshot-installed",
        turns: 3,
        sizes: &[3, 5],
        without: LOSSES,
        flags: "snapshot-count={10|50} snapshot-catchup-entries={1|5} max-wals=1",
        lines: &[
            "option database=pages wal-segment=64KB",
            "workload mixed clients=4 rate={100/s|200/s} keys=8 value={16|4KB}",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            // No snapshot is sent if only a few entries were written meanwhile.
            "allow finding expect/log",
            "let sender = leader",
            "let late = follower",
            "kill late",
            "wait 4s",
            "{disk late sync-latency={100ms|500ms}\nstart late\
             \nexpect late log=\"receiving database snapshot\" within=30s\nreset sender | late\
             |link sender -> late bandwidth=16KB\nstart late\
             \nexpect sender log=\"sending database snapshot\" within=30s\
             \nmove-leader any; expect any\
             |start late\nexpect late log=\"receiving database snapshot\" within=30s\
             \nkill-at late {before={sync|name|write} count={1|2|3|4|5}|after=write}}",
            "wait 5s",
        ],
    },
    SwarmProfile {
        name: "a member is replaced",
        goal: "member-replaced",
        turns: 2,
        sizes: &[5],
        without: LOSSES,
        flags: "strict-reconfig-check={true|false}",
        lines: &[
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "let sender = leader",
            "{let replaced = follower\nwait 6s\nlink sender -> replaced latency=9s\
             \nreset sender | replaced\nwait 500ms\nkill replaced\
             \ncut sender -> replaced class=appends\
             |let down = follower\nkill down\nwait 6s\nlet replaced = follower\nkill replaced}",
            "wait 6s",
            "member-remove replaced via=leader timeout=60s",
            "member-add replaced via=leader timeout=60s",
            "start replaced wipe state=existing",
            "wait 20s",
        ],
    },
    SwarmProfile {
        name: "power",
        goal: "power-loss-of-all",
        turns: 3,
        sizes: &[1, 3],
        lines: &[
            "option database={none|pages} latency=50us..200us",
            "workload {mixed clients=8 rate=300/s keys=8 value={16|8KB}\
             |register clients=16 rate=800/s keys=2}",
            "nemesis power-loss targets={all|all,one} every=500ms..2s for=100ms..500ms",
            "? nemesis calls what=alarm-list every=10ms..40ms",
            "? nemesis kill-at targets=all at=write,sync,name count=20 \
             every=300ms..1s for=100ms..1s",
            "run 20s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "leases and slow leaders",
        goal: "lease-outlived-leader",
        turns: 3,
        sizes: &[3, 5],
        lines: &[
            "workload {lease clients=8 ttl=2s..5s|lease clients=12 ttl=2s..3s\
             |mixed clients=12 rate=400/s leases=60% reads=10%}",
            "nemesis {pause targets=leader every=1s..4s for=3s..8s\
             |slow-disk targets=leader latency=20ms..80ms every=500ms..1s for=1s..4s\
             |slow-link every=2s..4s for=2s..4s}",
            "run 30s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "members that die while they write",
        goal: "log-applied-again",
        turns: 2,
        sizes: &[3],
        flags: "snapshot-count={10|10000} snapshot-catchup-entries=5",
        lines: &[
            "option database=pages",
            "workload mixed clients=8 rate=300/s",
            "nemesis {kill targets=one every=500ms..2s for=200ms..1s\
             |kill-at targets=one at=sync,name count=20 every=300ms..1s for=100ms..500ms}",
            "? nemesis slow-disk targets=one every=500ms..2s for=500ms..2s",
            "? nemesis defragment targets=all every=200ms..500ms",
            "run 20s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "watchers of a member that was away",
        goal: "watched-across-snapshot",
        turns: 2,
        sizes: &[3],
        without: LOSSES,
        flags: "snapshot-count={10|50} snapshot-catchup-entries={1|10}",
        lines: &[
            "option database=pages",
            "workload watch watchers={12 rate=300/s|60 rate=20/s} open=20s..40s",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "wait 1s",
            "let late = follower",
            "cut late | rest",
            "wait {2s|5s}",
            "? reset late | rest",
            "heal",
            "wait 5s",
            "? restart late",
        ],
    },
    SwarmProfile {
        name: "a member with a newer term",
        goal: "term-raised-alone",
        sizes: &[3],
        without: LOSSES,
        flags: "pre-vote=false",
        lines: &[
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "cut n3 | n1 n2",
            "put k v; expect any",
            "wait 10s",
            "kill all",
            "heal",
            "start {n1|n2} n3 pre-vote={true|false}",
            "wait 20s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "leaders that change",
        goal: "leader-lost-in-flight",
        sizes: &[3, 5],
        lines: &[
            "workload register clients=16 rate={400/s|800/s} keys=2",
            "{nemesis partition shape=leader every=1s..4s for=2s..5s\
             |nemesis kill targets=leader every=1s..3s for=500ms..2s}",
            "? nemesis clock targets=leader every=1s..3s for=2s..5s",
            "? nemesis slow-disk targets=follower,leader latency=20ms..300ms every=200ms..1s \
             for=1s..3s",
            "run 30s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "messages in disorder",
        goal: "messages-reordered",
        sizes: &[3],
        lines: &[
            "workload register clients=16 rate=1000/s keys=4",
            "nemesis lossy targets=follower duplicate=30% reorder=30% every=200ms..1s for=1s..3s",
            "run 15s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "a learner that stays",
        goal: "learner-promoted",
        turns: 2,
        sizes: &[4, 5],
        without: LOSSES,
        flags: "snapshot-count={20|10000} snapshot-catchup-entries=5 strict-reconfig-check=false",
        lines: &[
            "option database=pages",
            "workload register clients=4 rate=100/s",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            "let late = follower",
            "kill late",
            "member-remove late via=leader timeout=60s",
            "member-add late learner via=leader timeout=60s",
            "start late wipe state=existing",
            "expect late ready within=60s",
            "? restart rest",
            "wait 10s",
            "{nemesis kill targets=leader every=1s..3s for=2s..4s\nrun 20s\
             |let leaving = leader\nstop leaving\nwait 10s}",
            "heal",
            "start all",
            "expect all ready within=60s",
            "wait 5s",
            "member-promote late via=leader timeout=60s",
        ],
    },
    SwarmProfile {
        name: "a quarter of an hour",
        goal: "lease-checkpointed",
        flags: "feature-gates=LeaseCheckpoint=true{|,LeaseCheckpointPersist=true} \
                auto-compaction-mode={periodic auto-compaction-retention={1m|5m}\
                |revision auto-compaction-retention={1|50}} \
                corrupt-check-time=1m watch-progress-notify-interval=1m",
        sizes: &[3, 5],
        lines: &[
            "option database={none|logical}",
            "workload lease clients=6 ttl=301s..330s",
            // A checkpoint and a compaction by revisions need five minutes of one leader.
            "nemesis partition shape=leader every={20s..60s|330s..400s|330s..400s} for=5s..20s",
            "run 900s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "members that come and go",
        goal: "conf-change",
        turns: 2,
        sizes: &[3, 4, 5],
        flags: "strict-reconfig-check={true|false} snapshot-count={50|10000}",
        lines: &[
            "option database={none|pages}",
            "nemesis membership every=1s..4s for=1s..3s",
            "nemesis calls what=member-list,member-update every=50ms..1s",
            "? nemesis slow-link targets=one latency=1s..9s every=2s..6s for=3s..9s",
            "? nemesis kill targets=leader,one every=1s..4s for={500ms..3s|12s..18s}",
            "? nemesis move-leader every=1s..4s",
        ],
        ..PLAIN
    },
    // With one voter, raft consults no peers, and a removed member keeps running for a second. With
    // short timeouts, a new leader is elected before the removed one exits.
    SwarmProfile {
        name: "down to one voter",
        goal: "single-voter-left",
        turns: 2,
        sizes: &[3],
        without: LOSSES,
        flags: "heartbeat-interval={40|80} election-timeout={400|1000} strict-reconfig-check=false",
        lines: &[
            "workload register clients=12 rate=100/s keys=4",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            "let late = follower",
            "kill late",
            "member-remove late via=leader timeout=60s",
            "let old = leader",
            "let heir = follower",
            "member-add late learner via=leader timeout=60s",
            "member-list via=heir timeout=60s",
            "start late wipe state=existing",
            "expect late ready within=60s",
            "wait 6s",
            "member-remove old via=heir timeout=60s",
            "{wait 3s|wait 200ms\ndisk heir hang\nwait 3s\npower-loss heir\nheal\nstart heir}",
            "nemesis {power-loss|kill|pause} targets=one every=1s..3s for=100ms..2s",
            "run 10s",
        ],
    },
    SwarmProfile {
        name: "watchers",
        goal: "wrong-watch-in-company",
        turns: 2,
        sizes: &[3, 5],
        lines: &[
            "workload watch {watchers=40 rate=10/s keys=4096 open=20s..60s\
             |watchers=8 rate=300/s keys=8 open=2s..6s slow=48KB compact=50ms..300ms\
             |watchers=12 rate=40/s open=5s..20s slow=4KB require-leader=100%} invalid=20% shared=50%",
            "? workload register",
            "? nemesis partition shape=one every=2s..5s for=15s..20s",
            "? nemesis kill targets={follower|all} every={1s..4s|4s..8s} for=100ms..2s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "watchers of quiet keys",
        goal: "watch-progress",
        sizes: &[3, 5],
        lines: &[
            "workload watch watchers=40 rate=10/s keys=4096 open=60s..120s",
            "nemesis kill targets=follower every=4s..8s for=500ms..2s",
            "run 20s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "long histories",
        goal: "watch-fragmented",
        flags: "max-request-bytes=98304 auto-compaction-retention=0",
        lines: &[
            "option client-window=4MB",
            "workload watch rate=100/s keys=8 large=64KB whole=50%",
            "run 20s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "ranges in pieces",
        goal: "range-streamed",
        flags: "compat-version=3.7",
        lines: &["workload mixed clients=8 rate=200/s keys=40 streams=50%", "run 20s"],
        ..PLAIN
    },
    SwarmProfile {
        name: "large values",
        goal: "large-value",
        flags: "max-request-bytes=1572864",
        // A low rate, since every member keeps each value in its log and its database.
        // Beside such values, detcd runs transactions that compare values on a fork of its store.
        lines: &["workload watch rate=1/s large=1500KB", "? workload mixed rate=50/s"],
        ..PLAIN
    },
    SwarmProfile {
        name: "users and roles",
        goal: "request-denied",
        turns: 2,
        sizes: &[3, 5],
        without: LOSSES,
        flags: "bcrypt-cost=4 snapshot-count={50|10000} snapshot-catchup-entries=5",
        lines: &[
            "option database={none|pages}",
            "workload mixed clients=4 rate=100/s keys=8",
            "? workload watch rate=50/s",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "wait 5s",
            "user add root password=root timeout=60s",
            "user grant root root timeout=60s",
            "user add anna password=word timeout=60s",
            "role add some timeout=60s",
            "role grant some {read|write|readwrite} a to={m5|z} timeout=60s",
            "user grant anna some timeout=60s",
            "auth enable timeout=60s",
            "login {root password=root|anna password=word} timeout=60s",
            "nemesis kill targets=one every=1s..4s for=100ms..1s",
            "? nemesis partition every=1s..4s for=500ms..2s",
            "run 5s",
            "heal",
            "expect all ready within=60s",
            "wait 5s",
            "login root password=root timeout=60s",
            "role grant some {read|write} m3 to=z timeout=60s",
            "? restart follower",
            "login anna password=word timeout=60s",
            "wait 3s",
            // Checking recovery requires root permissions.
            "login root password=root timeout=60s",
        ],
    },
    SwarmProfile {
        name: "rights that end",
        goal: "right-revoked",
        turns: 4,
        sizes: &[3],
        without: LOSSES,
        flags: "bcrypt-cost=4",
        lines: &[
            "option database=pages",
            "workload mixed clients=4 rate=100/s keys=8",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            // Earlier faults may still depose the leader and drop its requests.
            "wait 6s",
            "settle",
            "lease-grant 7 ttl=600s timeout=60s",
            "put m5 v lease=7 timeout=60s",
            "user add root password=root timeout=60s",
            "user grant root root timeout=60s",
            "user add anna password=word timeout=60s",
            "role add some timeout=60s",
            "role grant some {read|write|readwrite} a to=z timeout=60s",
            "user grant anna some timeout=60s",
            "auth enable timeout=60s",
            "login anna password=word timeout=60s",
            "lease-time-to-live 7 keys; expect any",
            "watch a to=\"\\0\" rev=1 for=1s; expect any",
            "workload mixed clients=4 rate=200/s keys=4",
            "wait 3s",
            "settle",
            "login root password=root timeout=60s",
            "? user password root password=root timeout=60s\nget m5; expect any",
            "login root password=root timeout=60s",
            "{user revoke anna some|role revoke some a to=z|role grant some read z to=zz\
             |user delete anna} timeout=60s",
            "wait 1s",
            "restart {follower|all}",
            "expect all ready within=60s",
            "? workload register clients=4 rate=50/s",
            "wait 2s",
            "login anna password=word timeout=20s; expect any",
            "get m5 via={each}; expect any",
            "put m5 w via={each}; expect any",
            "wait 2s",
            "login root password=root timeout=60s",
        ],
    },
    SwarmProfile {
        name: "full databases",
        goal: "alarm-raised",
        flags: "quota-backend-bytes={1000000|4000000}",
        lines: &[
            "option database={logical|pages}",
            "workload watch watchers=2 rate=100/s large=32KB",
            "? workload mixed clients=8 rate=200/s value=4KB",
            "run 20s",
            "heal",
            "wait 5s",
            "alarm-raise nospace n1; expect any",
            "compact physical; expect any",
            "wait 1s",
            "defragment via={each}; expect any",
            "alarm-disarm; expect any",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "lost questions",
        goal: "read-delayed",
        sizes: &[3, 5],
        lines: &[
            "option client-timeout={5s|10s}",
            "workload register clients=12 rate={20/s|200/s} keys=4",
            "nemesis messages class=read-index targets=leader,follower every=200ms..5s \
             for=500ms..2s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "a member far away",
        goal: "append-window-full",
        sizes: &[3, 5],
        lines: &[
            "workload register clients=32 rate=600/s keys=64",
            "nemesis slow-link targets=follower latency=1s..2.5s every=1s..3s for=5s..8s",
            "run 20s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "more than members can take",
        goal: "overloaded",
        sizes: &[3],
        lines: &[
            "workload set clients=9000 rate=90000/s reads=0% elements=100000 as=keys",
            "nemesis hang targets=leader every=50ms..200ms for=700ms..1s",
            "run 1s",
            // The cluster cannot recover while the overload continues.
            "settle",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "operators",
        goal: "defragmented",
        flags: "compaction-batch-limit={1|10|1000} compaction-sleep-interval={10ms|300ms}",
        lines: &[
            "option database={none|logical|pages}",
            "workload mixed clients=8 rate=200/s compactions={1%|3%} deletes={0%|30%}",
            "nemesis calls what=compact,hash,member-list,member-update,defragment,alarm-list,\
             alarm-disarm,status,downgrade,lease-list every=20ms..500ms",
            "nemesis defragment targets=all every=200ms..{500ms|2s}",
            "nemesis kill targets=one,all every=300ms..{1s|4s} for=100ms..500ms",
            "? nemesis restart every=2s..6s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "operators who err",
        goal: "downgrade-refused",
        sizes: &[3],
        without: LOSSES,
        flags: "compat-version=3.6",
        lines: &[
            "option database=pages",
            "workload mixed clients=4 rate=50/s",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            "member-update n1 urls=${n2.peer}; expect any",
            "downgrade validate 3.5; expect any",
            "downgrade enable 3.4; expect any",
            // With so short a timeout, the outcome is unknown to the client.
            "downgrade enable 3.5 timeout=100us; expect any",
            "downgrade enable 3.5; expect any",
            "downgrade cancel; expect any",
            "save early timeout=100us; expect any",
            "alarm-raise nospace n1 timeout=100us; expect any",
            "alarm-disarm timeout=100us; expect any",
            "let alone = leader",
            "kill rest",
            "alarm-raise nospace n1 via=alone timeout=20s; expect any",
            "alarm-disarm via=alone timeout=20s; expect any",
            "start rest",
            "expect all ready within=60s",
            "wait 5s",
            "alarm-disarm timeout=60s; expect any",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "hashes compared",
        goal: "hash-after-compaction",
        sizes: &[3, 5],
        without: LOSSES,
        flags: "corrupt-check-time=200ms auto-compaction-retention=0",
        lines: &[
            "option database=pages",
            "workload register clients=4 rate=200/s keys=4",
            "nemesis calls what={compact|hash|compact,hash} every=10ms..50ms",
            "nemesis slow-link targets=leader latency=20ms..60ms every=100ms..1s for=1s..4s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            "settle",
            "alarm-list timeout=60s; expect none",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "a value that rots",
        goal: "alarm-raised",
        sizes: &[3],
        without: LOSSES,
        flags: "auto-compaction-retention=0 feature-gates=CompactHashCheck=true \
                {corrupt-check-time=500ms|compact-hash-check-time=1s}",
        lines: &[
            "option database=pages",
            "run 10s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            "settle",
            "put rotting v size=64 timeout=60s; expect any",
            "put sound w size=64 timeout=60s",
            "wait 6s",
            "let rotten = follower",
            "kill rotten",
            "disk rotten rot-value",
            "put later x timeout=60s",
            // Hashes are also compared at compactions, including with members that were down.
            "{compact timeout=60s\nwait 3s\nstart rotten\nexpect all ready within=60s\
             |start rotten\nexpect all ready within=60s\ncompact timeout=60s; expect any}",
            "put last y timeout=60s; expect any",
            "wait 6s",
            "alarm-list; expect corrupt=rotten",
            "member-remove rotten via=leader",
            "wait 1s",
            // The member may not have learned of its removal.
            "kill rotten",
            "member-add rotten via=leader",
            "start rotten wipe state=existing",
            "expect all ready within=60s",
            "alarm-disarm",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "restored under clients",
        goal: "restored",
        sizes: &[1, 3, 5],
        without: LOSSES,
        flags: "token=first",
        lines: &[
            "option database=pages",
            "? workload kubernetes",
            "? workload lock clients=5 locks=1",
            "heal",
            "wait 10s",
            "save saved timeout=30s",
            "wait {1s|5s}",
            "kill all",
            "restore {members} wipe from=saved token=second bump-revision=1000000000 \
             mark-compacted",
            "start all",
            "wait 5s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "restored for new clients",
        goal: "restored",
        sizes: &[1, 3],
        without: LOSSES,
        flags: "token=first",
        lines: &[
            "option database=pages",
            "workload mixed clients=8 rate=200/s keys=16",
            "heal",
            "wait 10s",
            "? settle",
            "? hash via=n1",
            "save saved via=n1 timeout=30s",
            "settle",
            "kill all",
            "restore {members} wipe from=saved token=second",
            "start all",
            "expect all ready within=60s",
            "hash via=n1",
            "workload mixed clients=4 rate=100/s keys=16",
            "wait 5s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "restored beside a member of old",
        goal: "restored",
        sizes: &[3],
        without: LOSSES,
        flags: "token={first|etcd-cluster}",
        lines: &[
            "option database=pages",
            "heal",
            "wait 10s",
            "settle",
            "save saved via=n1 timeout=30s",
            "put lost v",
            "kill n1 n2",
            "restore n1 n2 wipe from=saved token=second \
             initial-cluster=n1=${n1.peer},n2=${n2.peer},n3=${n3.peer}",
            "start n1 n2",
            "wait 10s",
            "put x 1 via=n1; expect any",
            "get lost serializable via=n3; expect any",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "locks and elections as a service",
        goal: "lock-handed-over",
        turns: 2,
        sizes: &[1, 3, 3],
        flags: "snapshot-count={20|10000} snapshot-catchup-entries=5",
        lines: &[
            "workload {lock locks=1|election observers=4} clients=6 service={50%|100%} \
             pause={1ms..20ms|10ms..200ms}",
            "? nemesis {partition|kill|pause|restart} every=500ms..3s",
            "run 20s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "rights in motion",
        goal: "request-outdated",
        turns: 3,
        sizes: &[1, 3, 3],
        without: LOSSES,
        flags: "bcrypt-cost=4 auth-token-ttl={1|2|300} snapshot-count={50|10000} \
                snapshot-catchup-entries=5",
        lines: &[
            "run 1s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            "settle",
            "user add root password=root timeout=60s",
            "user grant root root timeout=60s",
            "auth enable timeout=60s",
            "login root password=root timeout=60s",
            "workload auth rate={50/s|200/s} changes={4/s|20/s}",
            "? workload {lock service=50%|lease|watch rate=20/s}",
            "? nemesis {kill|restart|power-loss} targets=one,all every=2s..6s",
            "? nemesis {partition|pause|slow-link} every=1s..5s for=500ms..4s",
            "run 20s",
        ],
    },
    SwarmProfile {
        name: "a crowd of readers",
        goal: "round-lingered",
        sizes: &[3, 5],
        without: LOSSES,
        lines: &[
            "option read-rounds=thrifty latency=50us..200us",
            "run 1s",
            "heal",
            "expect all ready within=60s",
            "settle",
            "workload mixed clients=100 rate=30000/s reads=99% keys=2 leases=0% compactions=0%",
            "? nemesis slow-link targets=follower latency=1ms..5ms every=10ms..50ms for=50ms",
            "? nemesis move-leader every=50ms..200ms",
            "run 300ms",
            "settle",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "posts in place of streams",
        goal: "posts-only",
        sizes: &[3],
        without: LOSSES,
        flags: "snapshot-catchup-entries=5000",
        lines: &[
            "workload {register|mixed} rate=100/s",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            // The posts of n3 fail first, so a slot that a failure leaks is missed afterwards.
            "kill n1 n2",
            "wait 2s",
            "start n1 n2",
            "expect all ready within=60s",
            "wait 6s",
            // Renewals of leases could not be forwarded to it.
            "move-leader n1 timeout=60s",
            // The others cannot dial it any more, so it has no stream to write to.
            "member-update n3 urls=http://10.9.9.9:2380 via=n1 timeout=60s",
            "reset n3 | n1 n2",
            "wait 5s",
            "member-update n3 urls=${n3.peer} via=n1 timeout=60s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "transfers that break off",
        goal: "transfer-abandoned",
        sizes: &[3],
        without: LOSSES,
        flags: "snapshot-count=20 snapshot-catchup-entries=5",
        lines: &[
            // The last read takes several round trips, which must fit into the timeout.
            "option database=pages wire=bytes client-timeout=100ms latency=100us..1ms",
            "workload mixed clients=8 rate=100/s keys=64 value=4KB",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "let late = follower",
            "kill late",
            "wait 4s",
            "settle",
            "link rest -> late bandwidth=128KB",
            "start late",
            // No nemesis strikes while a member is behind.
            "wait {400ms|700ms|1200ms}",
            "reset late | rest",
            "run 10s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "changes in a row",
        goal: "conf-changes-in-a-second",
        sizes: &[3, 5],
        flags: "strict-reconfig-check=false",
        lines: &[
            "nemesis membership every=20ms..400ms for=100ms..600ms",
            "? nemesis move-leader every=200ms..1s",
            "run 15s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "a member that stays down",
        goal: "transfer-timed-out",
        sizes: &[3],
        without: LOSSES,
        flags: "auto-compaction-retention=1s strict-reconfig-check=true",
        lines: &[
            // The leader proposes expiries and compactions while it waits for its successor.
            "workload lease clients=8 ttl=1s..3s",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            "let down = follower",
            "{kill|power-loss} down",
            "move-leader down timeout=3s; expect any",
            "wait 15s",
            "move-leader down timeout=3s; expect any",
            "wait 10s",
            "let other = follower",
            "member-remove other via=leader timeout=10s; expect any",
            "start down",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "a downgrade and an upgrade",
        goal: "downgraded",
        sizes: &[1, 3],
        without: LOSSES,
        flags: "compat-version=3.7 snapshot-count={50|10000} snapshot-catchup-entries=5",
        lines: &[
            "option database=pages",
            "workload {register rate=30/s|lease|watch rate=20/s}",
            "run 2s",
            "heal",
            "expect all ready within=60s",
            "wait 12s",
            "downgrade enable 3.6 timeout=60s",
            "expect all log=\"The server is ready to downgrade\" within=60s",
            "wait 6s",
            "restart {each} compat-version=3.6\nexpect all ready within=60s\nwait 2s",
            "? nemesis {kill|partition} every=1s..3s for=500ms..3s\nrun 10s\nheal",
            "expect all ready within=60s",
            "wait 12s",
            "restart {each} compat-version=3.7\nexpect all ready within=60s\nwait 2s",
        ],
        ..PLAIN
    },
    SwarmProfile {
        name: "a forced new cluster",
        goal: "forced",
        sizes: &[3, 5],
        without: LOSSES,
        // Such a run is checked without its log, which alone shows an automatic compaction.
        flags: "snapshot-count={20|10000} snapshot-catchup-entries=5 auto-compaction-retention=0",
        lines: &[
            "run 5s",
            "heal",
            "expect all ready within=60s",
            "wait 6s",
            "settle",
            // What its disk does not know to be committed would be lost.
            "put last v timeout=60s",
            "wait 3s",
            "stop n1",
            "kill all",
            "start n1 force-new-cluster=true",
            "expect n1 ready within=60s",
            "restart n1 force-new-cluster=false",
            "workload mixed rate=50/s",
            "wait 5s",
        ],
        ..PLAIN
    },
];
