//! The table of all options, with their types, defaults and help texts.

use detsim_language::value::{Parameter, ValueType, parameter, switch};
use detsim_record::Exemption;

/// The values of `option warn=`.
const WARNINGS: &[&str] = &[
    "none",
    "watch-gap",
    "retry-storm",
    "paused-holder",
    "not-registered",
    "not-renewing",
    "not-watching",
    "not-calling",
];

/// The rules of the checker `app` that `option warn=` can turn into warnings: all its values except
/// `none`.
pub const WARNABLE: &[&str] = WARNINGS.split_at(1).1;

/// The options that scripts can set.
pub const OPTIONS: &[Parameter] = &[
    parameter("client-timeout", ValueType::Duration, "client request timeout").with_default("5s"),
    parameter(
        "patient-timeout",
        ValueType::Duration,
        "a longer request timeout for a quarter of the workloads' clients. The checkers can \
         report a hung request only if its client is still waiting",
    ),
    parameter(
        "bursts",
        ValueType::Duration,
        "the workloads send most requests at multiples of this interval, so that they \
         race with each other and share Raft's batches. A measured run ignores it",
    ),
    parameter(
        "waves",
        ValueType::Duration,
        "the load changes after each period of this length: it is steady, quiet or heavy, or all \
         writes go to the member that leads as the period begins. A measured run ignores it",
    ),
    switch(
        "measure",
        "measures performance: workloads keep their rates even if the cluster is slow, clients \
         fail over, and servers in the sandbox use simulated CPU time. A performance expectation, \
         a rising rate, `warm-up` and `workload kv` each imply this option",
    ),
    switch(
        "benchmark",
        "implies `measure`, scrapes the members' metrics each second, and sets `client-window` to \
         16MB. `detsim bench` sets this option",
    ),
    switch(
        "fail-fast",
        "the run ends at the first expectation that fails. Normally it continues, so that later \
         expectations are checked too",
    ),
    switch(
        "no-failover",
        "in a measured run, each client stays with its member even if that member is down, and \
         never retries",
    ),
    switch(
        "no-cpu-model",
        "servers in the sandbox use no simulated CPU time, even in a measured run. The run then \
         finishes sooner",
    ),
    parameter(
        "cpu-per-1000-calls",
        ValueType::Duration,
        "the simulated CPU time of a thousand Go function calls, in a measured run in the sandbox",
    ),
    parameter(
        "cpu-per-system-call",
        ValueType::Duration,
        "the simulated CPU time of a system call, in a measured run in the sandbox",
    ),
    parameter(
        "cpu-per-kilobyte",
        ValueType::Duration,
        "the simulated CPU time for each kilobyte that a server reads or writes, in a measured \
         run in the sandbox",
    ),
    switch(
        "translate-flags",
        "renames each flag to match the real server's release, as with `experimental-` prefixes, \
         and skips the run if the release lacks the flag. After 3.7, the flags of the v2 store \
         are left out. `nemesis reconfigure` implies this option",
    ),
    switch(
        "exact-flags",
        "members get only the flags of the script. Otherwise detsim adds their names, data \
         directories, URLs and `initial-cluster`",
    ),
    switch(
        "all-endpoints",
        "workloads also send requests to the hosts of `member` statements, and not only to the \
         members in the `cluster` line",
    ),
    parameter("latency", ValueType::Span, "message latency without faults")
        .with_default("100us..1ms"),
    parameter(
        "client-window",
        ValueType::Size,
        "the flow-control window of a client's stream. A larger window puts more revisions into \
         each response to a watcher that is catching up",
    )
    .with_default("64KB"),
    parameter(
        "tcp-window",
        ValueType::Size,
        "fixes the window of simulated TCP at this size (32KB at least), so that it fills up \
         sooner. If unset, windows start small and grow to 4MB, as in Linux",
    ),
    parameter(
        "connections",
        ValueType::Count,
        "clients spread their calls over this many connections to each member, instead of \
         sharing one",
    ),
    parameter(
        "wire",
        ValueType::Words(&["drawn", "messages", "bytes"]),
        "whether the simulated network carries whole messages or encoded bytes in \
         arbitrary chunks. `drawn` chooses at random: one seed in sixteen uses bytes",
    )
    .with_default("drawn"),
    switch(
        "gateway",
        "clients call the JSON gateway over HTTP/1.1, but still use gRPC for streamed ranges, and \
         for watches that share a stream, request progress or read slowly",
    ),
    switch(
        "dialects",
        "each client connection uses a random set of protocol features: compression, \
         split and padded frames, deadlines, pings, health checks, HTTP/1.0, WebSockets \
         and invalid requests",
    ),
    parameter(
        "wal-segment",
        ValueType::Words(&["drawn", "64KB", "256KB", "1MB", "4MB", "64MB"]),
        "the size of WAL segments. The seed picks one of the listed sizes; `drawn` means any size \
         up to 4MB",
    )
    .with_default("drawn"),
    switch(
        "production",
        "members are configured exactly as a detcd process is: `wire=bytes \
         wal-segment=64MB mmap follower-reads=direct read-rounds=thrifty \
         renewals=prompt`, and snapshots are sent in chunks of 256KB instead of 8KB",
    ),
    switch("mmap", "members memory-map their bbolt files, as a detcd process does"),
    parameter(
        "stored-values",
        ValueType::Words(&["cached", "mixed", "uncached"]),
        "members read every committed value from the bbolt file instead of from memory. The page \
         cache serves all of these reads (`cached`), three quarters (`mixed`) or none (`uncached`)",
    ),
    switch(
        "small-steps",
        "makes small workloads reach detcd's code for large data. Members use a worker thread for \
         watch events and lock searches from 2 keys on, instead of above 5,000. They also archive \
         all but their last few changes, instead of all but the last 4,096",
    ),
    switch(
        "simultaneous-starts",
        "a server in the sandbox runs from the moment of its `start`. Normally it waits for \
         a random part of its heartbeat interval, so that members do not tick together",
    ),
    switch(
        "shared-loopback",
        "the members in the sandbox share one loopback network, like processes on one machine",
    ),
    parameter(
        "follower-reads",
        ValueType::Words(&["heartbeat", "direct"]),
        "how a leader confirms a follower's linearizable read. `heartbeat` uses a round of \
         heartbeats, as etcd does. `direct` skips the round if the leader and that follower form \
         a quorum, as a detcd process does",
    )
    .with_default("heartbeat"),
    parameter(
        "read-rounds",
        ValueType::Words(&["eager", "thrifty"]),
        "how a busy leader confirms linearizable reads. `eager` asks all followers immediately, \
         as etcd does. `thrifty` collects larger batches and asks the fastest quorum first, as a \
         detcd process does",
    )
    .with_default("eager"),
    parameter(
        "renewals",
        ValueType::Words(&["waiting", "prompt"]),
        "with `waiting`, a lease renewal waits as in etcd: for the leader's defragmentation and, \
         at a follower, for the leader's unapplied entries and for a deposed leader's response. \
         With `prompt`, it waits for none of these, as in a detcd process",
    )
    .with_default("waiting"),
    parameter(
        "planted",
        ValueType::Text,
        "the planted bugs to enable in detcd, separated by commas. This needs a build of detsim \
         that has planted bugs",
    )
    .with_default("none"),
    parameter(
        "recovery",
        ValueType::Duration,
        "how long recovery may take once the last fault has ended",
    )
    .with_default("10s"),
    parameter(
        "linger",
        ValueType::Duration,
        "`converge` ends early once the cluster has served for this long without a failed \
         request or a change of leader. If unset, it runs until the recovery deadline",
    ),
    switch(
        "audit",
        "after each restart and during `converge`, a client reads the members' current and past \
         keys, hashes, events, leases, member lists, alarms, users and roles, so that the \
         checkers see them. `converge` also revokes some leases",
    ),
    switch(
        "forced-loss",
        "the first `force-new-cluster` may lose the writes that its member's WAL does not \
         record as committed. Only simulated worlds can tell which those are",
    ),
    switch("tls", "real servers use mutual TLS, as with `--tls`"),
    parameter(
        "go-variables",
        ValueType::Assignments,
        "sets integer variables of a sandboxed etcd before it runs, such as limits that \
         have no flag: `wal.SegmentSizeBytes=64KB,mvcc.chanBufLen=4`",
    ),
    parameter(
        "without-exemption",
        ValueType::Words(Exemption::NAMES),
        "turns off these exemptions, which are cases that the checkers normally excuse; \
         see `detsim list exemptions`",
    ),
    parameter(
        "warn",
        ValueType::Words(WARNINGS),
        "the rules of the checker `app` that give a warning instead of failing the run. The \
         default is `watch-gap` and `retry-storm`",
    ),
    parameter(
        "reproduce",
        ValueType::Text,
        "the known bugs of etcd that the run should trigger and report, instead of avoiding or \
         tolerating them. Write a list such as `14370,18667`, or `all`",
    ),
    parameter(
        "accept",
        ValueType::Text,
        "the known bugs of etcd that do not fail the run, such as `15247,20418`. `unfixed` means \
         every bug that no patch release of the server's minor version fixes. The list may also \
         name reasons for an `undecided` verdict, such as `undecoded-calls` or `no-effect`",
    ),
    parameter(
        "doubt",
        ValueType::Text,
        "a reason why the scenario may not stand for the real cluster. A run in which nothing \
         fails is then undecided. detsim sets this for deployment files that it has not understood",
    ),
    switch(
        "lenient",
        "the run passes even if a statement has no effect, a `run` has no load, or `converge` \
         leaves a member out. detsim sets this in the scenarios that it generates or shrinks",
    ),
    parameter(
        "until",
        ValueType::Duration,
        "ends the run at this time. detsim still waits for pending operations, and checks the \
         history",
    ),
];
