//! The statement keywords, each with an example and a description, for the help and the parser.
//! Also their synonyms in other tools.

/// Help for one statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatementHelp {
    /// Its keyword.
    pub word: &'static str,
    /// An example.
    pub example: &'static str,
    /// What the example does.
    pub meaning: &'static str,
}

const fn phrase(word: &'static str, example: &'static str, meaning: &'static str) -> StatementHelp {
    StatementHelp { word, example, meaning }
}

/// All statements. Those from `put` on are client operations.
pub const STATEMENTS: [StatementHelp; 78] = [
    phrase("needs", "needs virtual-time", "worlds without this capability skip the scenario"),
    phrase("seed", "seed 7", "the seed to run with; for plans"),
    phrase("from", "from 7.3s draw 5 of=network", "reseeds the run from that time on"),
    phrase("option", "option client-timeout=2s", "an option of the run: `detsim list options`"),
    phrase("cluster", "cluster n1 n2 n3 snapshot-count=50", "the initial members, and their flags"),
    phrase(
        "member",
        "member n4 pre-vote=false",
        "a host with an empty disk, not in the cluster yet",
    ),
    phrase(
        "app",
        "app a1 cmd=\"./app ${endpoints}\"",
        "a host for your program; `start a1` runs it",
    ),
    phrase("let", "let old = leader", "names the current leader"),
    phrase("start", "start n1 n2", "starts members that are down; `start all`"),
    phrase("restart", "restart n2 heartbeat-interval=50", "starts again, with flags changed"),
    phrase("stop", "stop leader", "stops a process gracefully, and waits for its exit"),
    phrase("kill", "kill minority", "kills processes immediately"),
    phrase(
        "kill-at",
        "kill-at n1 after=sync count=3",
        "kills a process at its third sync from now",
    ),
    phrase("power-loss", "power-loss all", "unsynced data may be lost"),
    phrase("pause", "pause n1", "freezes a process"),
    phrase("resume", "resume n1", "resumes a paused process"),
    phrase("cut", "cut leader | rest", "partitions the two sides; `->` is one way"),
    phrase("heal", "heal", "ends all faults; `heal n1 | n2`"),
    phrase("reset", "reset n1 | n2", "connections are reset"),
    phrase("half-open", "half-open n1 -> n2", "drops connections without notifying n1"),
    phrase(
        "link",
        "link n1 -> n2 latency=20ms loss=1%",
        "adds latency, loss, duplication, reordering",
    ),
    phrase("disk", "disk n1 full", "a disk hangs, fails, fills, rots, lies, loses files"),
    phrase("clock", "clock n1 jump=-1.5s", "clocks jump, drift, freeze"),
    phrase("processor", "processor n1 step=2ms", "sets how long each step of a member takes"),
    phrase("stall", "stall n1 one-in=300 longest=5ms", "delays single threads of a real server"),
    phrase("resolve", "resolve p1.test to=n1", "what a host name resolves to; `to=nobody`"),
    phrase("restore", "restore n1 wipe from=monday", "restores a data directory from a snapshot"),
    phrase(
        "defragment-offline",
        "defragment-offline n1",
        "defragments a stopped member's database",
    ),
    phrase("backup", "backup monday status", "inspects a saved snapshot, or damages it"),
    phrase("at", "at 2s kill leader", "does it 2 s into the next `run`"),
    phrase("workload", "workload register clients=4", "client load: `detsim list workloads`"),
    phrase("nemesis", "nemesis kill every=5s..15s", "random faults: `detsim list nemeses`"),
    phrase("run", "run 60s", "time passes, with nemeses and `at` lines"),
    phrase("wait", "wait 2s", "time passes without them"),
    phrase("repeat", "repeat 3", "the lines up to `end`, three times; `${round}` is 1, 2, 3"),
    phrase("end", "end", "closes a `repeat`"),
    phrase("settle", "settle", "workloads end"),
    phrase("converge", "converge within=10s", "all members serve and have caught up"),
    phrase("check", "check all", "checks the whole run: `detsim list checkers`"),
    phrase("expect", "expect leader within=3s", "it must hold; budgets: `expect p99 put < 20ms`"),
    phrase("allow", "allow finding linearizability", "such a finding does not make the run fail"),
    phrase("put", "put k v", "writes a key"),
    phrase("get", "get k prefix; expect count=2", "reads keys"),
    phrase("delete", "delete k", "deletes a key"),
    phrase(
        "watch",
        "watch k rev=2 for=1s; expect events=\"put k v, delete k\"",
        "watches for changes",
    ),
    phrase("txn", "txn if value k = a then put k b else get k", "a transaction"),
    phrase("compact", "compact 7", "discards history before a revision"),
    phrase("lease-grant", "lease-grant 7 ttl=10s", "grants lease 7"),
    phrase("lease-revoke", "lease-revoke 7", "revokes it and deletes its keys"),
    phrase("lease-keep-alive", "lease-keep-alive 7", "renews it"),
    phrase("lease-time-to-live", "lease-time-to-live 7 keys", "its remaining TTL and its keys"),
    phrase("lease-list", "lease-list", "all leases"),
    phrase("lock", "lock l lease=7", "waits until the lease holds the lock"),
    phrase("unlock", "unlock l lease=7", "releases it"),
    phrase("campaign", "campaign e v lease=7", "waits until the lease leads the election"),
    phrase("proclaim", "proclaim e w lease=7", "changes the value of an election's leader"),
    phrase("resign", "resign e lease=7", "ends its leadership"),
    phrase("leader", "leader e; expect value=v", "reads the key of an election's leader"),
    phrase("observe", "observe e timeout=2s", "follows an election's leaders until the timeout"),
    phrase("member-add", "member-add n4 learner", "adds a member to the cluster"),
    phrase("member-remove", "member-remove n3", "removes one"),
    phrase("member-update", "member-update n3 urls=http://10.0.0.9:2380", "changes its peer URLs"),
    phrase("member-promote", "member-promote n3", "makes a learner a voter"),
    phrase("member-list", "member-list", "lists the members"),
    phrase("move-leader", "move-leader n2", "transfers leadership"),
    phrase("status", "status via=n1", "a member's status"),
    phrase("http", "http /readyz via=n1", "gets a page: a health check, or /metrics"),
    phrase("hash", "hash rev=3", "the hash of a member's keys"),
    phrase("alarm-list", "alarm-list", "alarms that are active"),
    phrase("alarm-raise", "alarm-raise corrupt n3", "raises one"),
    phrase("alarm-disarm", "alarm-disarm nospace n1", "disarms one"),
    phrase("defragment", "defragment via=n1", "defragments a member's database"),
    phrase("auth", "auth enable", "turns authentication on; `disable`, `status`"),
    phrase(
        "user",
        "user add anna password=word",
        "also `delete`, `password`, `grant`, `revoke`, `get`, `list`",
    ),
    phrase("role", "role grant r write a to=b", "also `add`, `delete`, `revoke`, `get`, `list`"),
    phrase("login", "login anna password=word", "all clients are this user from now on"),
    phrase("downgrade", "downgrade validate 3.5", "prepares the cluster for an older version"),
    phrase("save", "save monday via=n1", "saves a snapshot under a name"),
];

/// The words that begin a statement.
pub const WORDS: [&str; STATEMENTS.len()] = {
    let mut words = [""; STATEMENTS.len()];
    let mut at = 0;
    while at < words.len() {
        words[at] = STATEMENTS[at].word;
        at += 1;
    }
    words
};

/// Other tools' keywords, with our equivalents.
pub const ELSEWHERE: [(&str, &str); 56] = [
    ("sleep", "wait 2s"),
    ("loop", "repeat 3"),
    ("for", "repeat 3"),
    ("done", "end"),
    ("}", "end"),
    ("pass", "run 10s"),
    ("advance", "wait 2s"),
    ("partition", "cut leader | rest"),
    ("isolate", "cut leader | rest"),
    ("disconnect", "cut n1 | n2"),
    ("block", "cut n1 | n2"),
    ("drop", "link n1 -> n2 loss=5%"),
    ("delay", "link n1 -> n2 latency=20ms"),
    ("latency", "link n1 -> n2 latency=20ms"),
    ("slow", "link n1 -> n2 latency=20ms"),
    ("reconnect", "heal"),
    ("unpartition", "heal"),
    ("repair", "heal"),
    ("recover", "heal"),
    ("crash", "kill leader"),
    ("terminate", "stop leader"),
    ("shutdown", "stop leader"),
    ("reboot", "restart n1"),
    ("freeze", "pause n1"),
    ("suspend", "pause n1"),
    ("continue", "resume n1"),
    ("skew", "clock n1 jump=+5s"),
    ("poweroff", "power-loss n1"),
    ("power-off", "power-loss n1"),
    ("fault", "nemesis kill"),
    ("faults", "nemesis kill"),
    ("load", "workload mixed"),
    ("clients", "workload mixed clients=4"),
    ("nodes", "cluster n1 n2 n3"),
    ("servers", "cluster n1 n2 n3"),
    ("node", "member n4"),
    ("server", "member n4"),
    ("read", "get k"),
    ("range", "get a to=z"),
    ("write", "put k v"),
    ("set", "put k v"),
    ("del", "delete k"),
    ("remove", "delete k"),
    ("cas", "txn if value k = a then put k b"),
    ("transaction", "txn if value k = a then put k b"),
    ("subscribe", "watch k prefix for=5s"),
    ("lease", "lease-grant 7 ttl=10s"),
    ("elect", "campaign e v lease=7"),
    ("dns", "resolve p1.test to=n1"),
    ("hosts", "resolve p1.test to=n1"),
    ("snapshot", "save monday"),
    ("defrag", "defragment"),
    ("assert", "expect all ready"),
    ("verify", "check all"),
    ("transfer-leader", "move-leader n2"),
    ("set-option", "option client-timeout=2s"),
];

/// Our equivalent of another tool's keyword.
pub fn equivalent_keyword(word: &str) -> Option<&'static str> {
    let word = word.to_ascii_lowercase().replace('_', "-");
    ELSEWHERE.iter().find(|(theirs, _)| *theirs == word).map(|(_, ours)| *ours)
}
