//! The nemeses that scripts can name, and their parameters.

use detsim_language::CRASH_TRIGGER_WORDS;
use detsim_language::capability::Capability::{
    self, ClockFaults, CrashPoints, DiskFaults, FullDisks, LinkFaults, MessageClasses, PowerLoss,
    SlowProcessors, Stalls,
};
use detsim_language::fault::{FileDamage, Missing};
use detsim_language::value::{Entry, Parameter, ValueType, words};

const fn parameter(
    name: &'static str,
    kind: ValueType,
    default: &'static str,
    meaning: &'static str,
) -> Parameter {
    Parameter { name, kind, default, meaning }
}

const fn nemesis(
    name: &'static str,
    needs: &'static [Capability],
    meaning: &'static str,
    parameters: &'static [Parameter],
) -> Entry {
    Entry { name, meaning, parameters, needs }
}

/// The parameter that schedules a nemesis. Each has it.
pub const EVERY: Parameter =
    parameter("every", ValueType::Span, "5s..15s", "delay before each fault");
/// The parameter of a nemesis whose faults last.
pub const FOR: Parameter = parameter("for", ValueType::Span, "1s..8s", "duration of each fault");

const ROLES: ValueType =
    ValueType::Words(&["one", "leader", "follower", "minority", "majority", "all", "app"]);
const SHAPES: ValueType = ValueType::Words(&[
    "leader",
    "one",
    "minority",
    "leader-minority",
    "halves",
    "bridge",
    "ring",
    "app",
]);
const WAYS: ValueType = ValueType::Words(&["leader-in", "leader-out", "one-in", "one-out"]);
const CLASSES: ValueType =
    ValueType::Words(&["heartbeats", "appends", "votes", "read-index", "snapshots"]);
const DIRECTIONS: ValueType = ValueType::Words(&["both", "in", "out"]);
const CRASH_TRIGGERS: ValueType = ValueType::Words(CRASH_TRIGGER_WORDS);
const LIES: ValueType = ValueType::Words(&["syncs", "names", "lost-write", "misdirected-write"]);
const LOSSES: ValueType = ValueType::Words(&words(&MISSING));
const HARMED: ValueType = ValueType::Words(&words(&FILE_DAMAGES));
const SITES: ValueType = ValueType::Words(&["all", "call-sites", "functions"]);
const CLOCKS: ValueType = ValueType::Words(&["both", "wall"]);
const CHANGES: ValueType = ValueType::Words(&["replace", "grow", "shrink", "learner"]);
const CALLS: ValueType = ValueType::Words(&[
    "compact",
    "hash",
    "member-list",
    "member-update",
    "defragment",
    "alarm-list",
    "alarm-disarm",
    "status",
    "lease-list",
    "downgrade",
]);

/// The files that a disk can lose, by keyword.
pub const MISSING: [(&str, Missing); 3] = [
    ("first-segment", Missing::FirstSegment),
    ("last-segment", Missing::LastSegment),
    ("log", Missing::Log),
];

/// Damage to databases and snapshots that a member must either detect or fully recover from.
pub const FILE_DAMAGES: [(&str, FileDamage); 7] = [
    ("index", FileDamage::RotIndex),
    ("meta", FileDamage::RotMeta),
    ("snapshot", FileDamage::RotSnapshot),
    ("cut-database", FileDamage::TruncateDatabase),
    ("zeroed-database", FileDamage::ZeroDatabase),
    ("lost-database", FileDamage::LoseDatabase),
    ("lost-snapshot", FileDamage::LoseSnapshot),
];

const FLAGS: ValueType = ValueType::Words(&[
    "timing",
    "compaction-batch-limit",
    "max-snapshots",
    "max-wals",
    "pre-vote",
    "snapshot-catchup-entries",
    "snapshot-count",
    "watch-progress-notify-interval",
]);

/// Flags that a restart can change: name, default, and alternative values.
pub const OTHER_FLAGS: [(&str, &str, &[&str]); 7] = [
    ("compaction-batch-limit", "0", &["10", "100"]),
    ("max-snapshots", "5", &["1", "2"]),
    ("max-wals", "5", &["1", "2"]),
    ("pre-vote", "true", &["false", "true"]),
    ("snapshot-catchup-entries", "5000", &["5", "100"]),
    ("snapshot-count", "10000", &["10", "100", "1000"]),
    ("watch-progress-notify-interval", "0s", &["100ms", "1s"]),
];

/// The share of link faults that hit client links.
const CLIENTS: Parameter =
    parameter("clients", ValueType::Percent, "0%", "share of faults that hit client links instead");

/// The parameter that `View::targets` reads.
pub const TARGETS: Parameter =
    parameter("targets", ROLES, "one", "targets; one of several is drawn for each fault");

/// The nemeses that scripts can name.
pub const KINDS: &[Entry] = &[
    nemesis(
        "partition",
        &[LinkFaults],
        "members are partitioned from each other",
        &[
            parameter(
                "shape",
                SHAPES,
                "leader,one,minority,leader-minority,halves,bridge,ring",
                "partition shape; one of several is drawn for each fault",
            ),
            parameter(
                "direction",
                DIRECTIONS,
                "both",
                "in: the first side cannot receive; out: it cannot send; one of several is drawn",
            ),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "one-way",
        &[LinkFaults],
        "a member cannot receive, or cannot send",
        &[
            parameter(
                "way",
                WAYS,
                "leader-in,leader-out,one-in,one-out",
                "which messages are lost; one of several is drawn for each fault",
            ),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "flapping",
        &[LinkFaults],
        "a member's links flap",
        &[
            TARGETS,
            parameter("period", ValueType::Span, "100ms..400ms", "time between flaps"),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "messages",
        &[MessageClasses],
        "messages of one class between a member and the others are lost",
        &[
            parameter(
                "class",
                CLASSES,
                "heartbeats,appends,votes,read-index,snapshots",
                "which; one of several is drawn for each fault",
            ),
            TARGETS,
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "slow-link",
        &[LinkFaults],
        "messages between a member and the others are delayed",
        &[
            TARGETS,
            parameter("latency", ValueType::Span, "50ms..200ms", "how long"),
            parameter("loss", ValueType::Percent, "0%", "share of messages that are retransmitted"),
            CLIENTS,
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "lossy",
        &[LinkFaults],
        "messages between a member and the others are retransmitted, duplicated, reordered",
        &[
            TARGETS,
            parameter(
                "loss",
                ValueType::Percent,
                "20%",
                "share of messages that are retransmitted",
            ),
            parameter(
                "duplicate",
                ValueType::Percent,
                "10%",
                "share of messages that are duplicated",
            ),
            parameter("reorder", ValueType::Percent, "10%", "share of messages that are reordered"),
            CLIENTS,
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "heavy-tail",
        &[LinkFaults],
        "some messages between a member and the others take far longer than most",
        &[
            TARGETS,
            parameter(
                "tail",
                ValueType::Percent,
                "50%",
                "probability that latency doubles, applied repeatedly",
            ),
            parameter("latency", ValueType::Span, "1ms..5ms", "base latency"),
            CLIENTS,
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "narrow",
        &[LinkFaults],
        "bandwidth between a member and the others is limited",
        &[
            TARGETS,
            parameter("bandwidth", ValueType::Size, "64KB", "bytes per second"),
            CLIENTS,
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "reset",
        &[LinkFaults],
        "the connections between a member and the others, or its clients', are reset",
        &[
            TARGETS,
            parameter(
                "clients",
                ValueType::Percent,
                "25%",
                "share of faults that hit client connections",
            ),
            EVERY,
        ],
    ),
    nemesis(
        "half-open",
        &[LinkFaults],
        "connections between a member and the others are dropped without notifying one side",
        &[
            TARGETS,
            parameter(
                "direction",
                DIRECTIONS,
                "in,out",
                "in: the others are not notified; out: the member is not",
            ),
            CLIENTS,
            EVERY,
        ],
    ),
    nemesis(
        "clients",
        &[LinkFaults],
        "traffic from clients to a member, or back, is dropped",
        &[TARGETS, parameter("direction", DIRECTIONS, "both,in,out", "what is lost"), EVERY, FOR],
    ),
    nemesis(
        "kill",
        &[],
        "processes are killed, and started again after a while",
        &[TARGETS, EVERY, FOR],
    ),
    nemesis(
        "kill-at",
        &[CrashPoints],
        "a process is killed at a disk operation or a message, if it comes in time",
        &[
            TARGETS,
            parameter(
                "at",
                CRASH_TRIGGERS,
                "write,sync,name,appends,votes",
                "the trigger; one is drawn. Without message classes, `disk` stands in for those",
            ),
            parameter(
                "count",
                ValueType::Count,
                "10",
                "at a random one of this many next occurrences",
            ),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "left-behind",
        &[LinkFaults, CrashPoints],
        "a member misses entries, and is killed at a disk operation while it catches up",
        &[
            TARGETS,
            parameter("at", CRASH_TRIGGERS, "write,sync,name", "the trigger; one is drawn"),
            parameter(
                "count",
                ValueType::Count,
                "20",
                "at a random one of this many following operations",
            ),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "power-loss",
        &[PowerLoss],
        "hosts lose their power at the same moment, and start again after a while",
        &[
            TARGETS,
            parameter("busy", ValueType::Percent, "0%", "share of faults preceded by slow syncs"),
            EVERY,
            FOR,
        ],
    ),
    nemesis("pause", &[], "processes are frozen for a while", &[TARGETS, EVERY, FOR]),
    nemesis(
        "slow-processor",
        &[SlowProcessors],
        "each step of a member is slow",
        &[TARGETS, parameter("step", ValueType::Span, "500us..5ms", "how long"), EVERY, FOR],
    ),
    nemesis(
        "stall",
        &[Stalls],
        "single threads of a real server are delayed",
        &[
            parameter("targets", ROLES, "one,all", TARGETS.meaning),
            parameter("sites", SITES, "all,call-sites,functions", "where; one of several is drawn"),
            parameter("sample", ValueType::Count, "", "one site in how many: 10, of functions 30"),
            parameter("one-in", ValueType::Count, "", "one visit in how many: 4, of all sites 300"),
            parameter("longest", ValueType::Duration, "", "the longest: 5ms, at functions 20ms"),
            parameter("every", ValueType::Span, "10ms..500ms", EVERY.meaning),
            parameter("for", ValueType::Span, "3s..15s", FOR.meaning),
        ],
    ),
    nemesis("restart", &[], "members are stopped gracefully and started again", &[TARGETS, EVERY]),
    nemesis(
        "reconfigure",
        &[],
        "members are restarted with other flags, and back",
        &[
            parameter(
                "flags",
                FLAGS,
                "timing",
                "which; timing: heartbeat interval and election timeout; one of several is drawn",
            ),
            TARGETS,
            EVERY,
            FOR,
        ],
    ),
    nemesis("hang", &[DiskFaults], "disk syncs hang for a while", &[TARGETS, EVERY, FOR]),
    nemesis(
        "slow-disk",
        &[DiskFaults],
        "disk syncs are slow",
        &[
            TARGETS,
            parameter("latency", ValueType::Span, "20ms..500ms", "sync latency"),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "narrow-disk",
        &[DiskFaults],
        "disk bandwidth is limited",
        &[TARGETS, parameter("bandwidth", ValueType::Size, "1MB", "bytes per second"), EVERY, FOR],
    ),
    nemesis(
        "full",
        &[FullDisks],
        "a disk is full for a while; members that exit are restarted",
        &[TARGETS, EVERY, FOR],
    ),
    nemesis(
        "read-only",
        &[DiskFaults, PowerLoss],
        "a disk is mounted read-only until its host is power-cycled; the member exits",
        &[TARGETS, EVERY, FOR],
    ),
    nemesis(
        "sync-error",
        &[DiskFaults],
        "a sync fails, once; the member exits and starts again; at most a minority",
        &[TARGETS, EVERY, FOR],
    ),
    nemesis(
        "write-error",
        &[DiskFaults],
        "a write fails, once; the member exits and starts again",
        &[TARGETS, EVERY, FOR],
    ),
    nemesis(
        "read-error",
        &[DiskFaults],
        "a member is killed, fails to read its log, and starts again after a while",
        &[TARGETS, EVERY, FOR],
    ),
    nemesis(
        "rot",
        &[],
        "a bit of a member's log is flipped while it is down: it must refuse; at most a minority",
        &[TARGETS, EVERY, FOR],
    ),
    nemesis(
        "lies",
        &[DiskFaults, PowerLoss],
        "a disk acknowledges syncs without persisting, then the power is lost: the member counts \
         as failed; at most a minority",
        &[
            TARGETS,
            parameter(
                "about",
                LIES,
                "syncs,names,lost-write,misdirected-write",
                "which syncs are faked",
            ),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "roll-back",
        &[],
        "a member is killed and its disk is rolled back: it counts as failed; at most a minority",
        &[TARGETS, EVERY, FOR],
    ),
    nemesis(
        "lost-files",
        &[],
        "a member is killed and files of its log are missing: it counts as failed; at most a \
         minority",
        &[
            TARGETS,
            parameter("what", LOSSES, "first-segment,last-segment,log", "which; one is drawn"),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "damaged-files",
        &[],
        "a member is killed, its database or a snapshot is damaged, and it starts again: it \
         recovers fully or refuses to start; at most a minority",
        &[
            TARGETS,
            parameter(
                "what",
                HARMED,
                "index,meta,snapshot,cut-database,zeroed-database,lost-database,lost-snapshot",
                "which; one is drawn",
            ),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "clock",
        &[ClockFaults],
        "wall clocks jump, and back after a while",
        &[
            TARGETS,
            parameter("jump", ValueType::Span, "1s..60s", "how far, forwards or back"),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "drift",
        &[ClockFaults],
        "clocks run too fast or too slow for a while",
        &[
            TARGETS,
            parameter("ppm", ValueType::Count, "500", "maximum drift, in parts per million"),
            parameter("of", CLOCKS, "both,wall", "which; one of several is drawn"),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "strobe",
        &[ClockFaults],
        "wall clocks jump back and forth",
        &[
            TARGETS,
            parameter("jump", ValueType::Span, "1s..10s", "how far"),
            parameter("period", ValueType::Span, "50ms..400ms", "how long between jumps"),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "freeze",
        &[ClockFaults],
        "clocks freeze for a while",
        &[
            TARGETS,
            parameter("of", CLOCKS, "both,wall", "which; one of several is drawn"),
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "membership",
        &[],
        "members are replaced, added, removed; first those whose disks lost synced data",
        &[
            parameter(
                "change",
                CHANGES,
                "replace,grow,shrink,learner",
                "the choices; one is drawn",
            ),
            TARGETS,
            EVERY,
            FOR,
        ],
    ),
    nemesis(
        "defragment",
        &[],
        "members defragment their databases, one or all at once",
        &[TARGETS, EVERY],
    ),
    nemesis(
        "move-leader",
        &[],
        "the leader is asked to transfer leadership to a follower",
        &[EVERY],
    ),
    nemesis(
        "calls",
        &[],
        "compactions and other maintenance calls",
        &[parameter("what", CALLS, "compact,hash,member-list", "one is drawn"), EVERY],
    ),
];
