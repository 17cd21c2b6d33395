//! Prints a script in canonical form: single spaces, durations and sizes in their largest unit,
//! settings in a fixed order, at most one empty line in a row, the body of a `repeat` indented.
//! Comments are kept, and so are the words of a statement that mentions `${round}`.
//! Long because it has every statement.

use std::fmt::{self, Write};
use std::time::Duration;

use detsim_kernel::seed::RandomSource;
use detsim_record::{AuthCall, Blob, ConcurrencyCall, DowngradeAction};

use super::ast::{
    Action, Address, AlarmOf, Answer, Branch, Compare, Direction, Expect, Extent, Flag, Line,
    Named, Operation, Repeat, Request, Restore, Script, Sides, StartAction, Statement, Target,
};
use super::flags;
use super::parser::{BACKUP_DAMAGE, CLASSES, CRASH_TRIGGERS, DISK_FAULTS};
use super::value::{Settings, Value, quoted, quoted_if_needed, show_duration, show_size, word_for};
use crate::fault::OperationTime;
use crate::fault::{ClockFault, DiskFault, MessageClass, Side, Stall, StallSites};

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut gap = false;
        let mut begun = false;
        let mut depth: usize = 0;
        for line in &self.lines {
            if line.statement.is_none() && line.comment.is_none() && line.repeat.is_none() {
                gap = begun;
                continue;
            }
            if gap {
                writeln!(f)?;
            }
            gap = false;
            begun = true;
            depth = depth.saturating_sub(usize::from(line.repeat == Some(Repeat::End)));
            writeln!(f, "{}{line}", "  ".repeat(depth))?;
            depth += usize::from(matches!(line.repeat, Some(Repeat::Begin(_))));
        }
        Ok(())
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.repeat, &self.statement) {
            (Some(Repeat::Begin(rounds)), _) => write!(f, "repeat {rounds}")?,
            (Some(Repeat::End), _) => f.write_str("end")?,
            (Some(Repeat::Template { text, .. }), _) => f.write_str(text)?,
            (None, Some(statement)) => write!(f, "{statement}")?,
            (None, None) => {}
        }
        let Some(comment) = &self.comment else { return Ok(()) };
        if self.statement.is_some() || self.repeat.is_some() {
            f.write_char(' ')?;
        }
        let blank = if comment.is_empty() || comment.starts_with([' ', '#']) { "" } else { " " };
        write!(f, "#{blank}{comment}")
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Statement::Needs(capabilities) => {
                f.write_str("needs")?;
                capabilities.iter().try_for_each(|it| write!(f, " {}", it.name()))
            }
            Statement::Seed(seed) => write!(f, "seed {seed}"),
            Statement::From(branch) => write!(f, "{branch}"),
            Statement::Option(settings) => write!(f, "option{settings}"),
            Statement::Cluster { members, sizes, flags } => {
                write!(f, "cluster {}", members.join(" "))?;
                if !sizes.is_empty() {
                    let sizes: Vec<String> = sizes.iter().map(usize::to_string).collect();
                    write!(f, " size={}", sizes.join("|"))?;
                }
                write_all(f, flags)
            }
            Statement::Member { name, flags } => {
                write!(f, "member {name}")?;
                write_all(f, flags)
            }
            Statement::App { name, settings } => write!(f, "app {name}{settings}"),
            Statement::Let { name, target } => write!(f, "let {name} = {target}"),
            Statement::Do(action) => write!(f, "{action}"),
            Statement::At(after, action) => write!(f, "at {} {action}", show_duration(*after)),
            Statement::Workload(named) => write!(f, "workload {named}"),
            Statement::Nemesis(named) => write!(f, "nemesis {named}"),
            Statement::Run(time) => write!(f, "run {}", show_duration(*time)),
            Statement::Wait(time) => write!(f, "wait {}", show_duration(*time)),
            Statement::Settle => f.write_str("settle"),
            Statement::Converge { within } => write!(f, "converge{}", lasting("within", *within)),
            Statement::Check { checkers } if checkers.is_empty() => f.write_str("check all"),
            Statement::Check { checkers } => write!(f, "check {}", checkers.join(" ")),
            Statement::Expect(expect) => write!(f, "expect {expect}"),
            Statement::Allow(what) => write!(f, "allow finding {}", quoted_if_needed(what)),
            Statement::Operation(operation) => write!(f, "{operation}"),
            Statement::Restore(restore) => write!(f, "{restore}"),
            Statement::DefragmentOffline { targets, expect } => {
                write!(f, "defragment-offline {}", listed(targets))?;
                write_expected(f, expect)
            }
            Statement::Import { backup, file } => {
                write!(f, "backup {backup} file={}", quoted_if_needed(file))
            }
            Statement::Inspect { backup, expect } => {
                write!(f, "backup {backup} status")?;
                write_expected(f, expect)
            }
            Statement::CorruptBackup { backup, damage } => {
                let word = word_for(&BACKUP_DAMAGE, damage);
                write!(f, "backup {backup} {word}")
            }
        }
    }
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} draw {}", show_duration(self.at), self.number)?;
        let kinds: Vec<&str> =
            self.of.iter().map(|kind| word_for(&RandomSource::ALL, kind)).collect();
        if kinds.is_empty() { Ok(()) } else { write!(f, " of={}", kinds.join(",")) }
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in &self.0 {
            match value {
                Value::Switch => write!(f, " {name}")?,
                value => write!(f, " {name}={value}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.kind, self.settings)
    }
}

impl fmt::Display for Flag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = flags::short(&self.name);
        match self.choices.as_slice() {
            [value] if value.contains('|') || !is_plain(&self.name, value) => {
                write!(f, " {name}={}", quoted(value))
            }
            [value] => write!(f, " {name}={}", quoted_if_needed(value)),
            choices => write!(f, " {name}={}", choices.join("|")),
        }
    }
}

/// Whether the value parses back without quotes.
fn is_plain(flag: &str, value: &str) -> bool {
    !value.is_empty() && flags::values(flag).hold(value)
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Target::Name(name) => name,
            Target::All => "all",
            Target::Leader => "leader",
            Target::Follower => "follower",
            Target::Followers => "followers",
            Target::Minority => "minority",
            Target::Majority => "majority",
            Target::Any => "any",
            Target::Rest => "rest",
            Target::Clients => "clients",
        })
    }
}

impl fmt::Display for Sides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.direction {
            Direction::Both => "|",
            Direction::OneWay => "->",
        };
        write!(f, "{} {sign} {}", listed(&self.from), listed(&self.to))
    }
}

impl fmt::Display for StartAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wipe = if self.wipe { " wipe" } else { "" };
        write!(f, "{}{wipe}", listed(&self.targets))?;
        write_all(f, &self.flags)
    }
}

impl fmt::Display for Restore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wipe = if self.wipe { " wipe" } else { "" };
        write!(f, "restore {}{wipe}{}", listed(&self.targets), self.settings)?;
        write_expected(f, &self.expect)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Start(start) => write!(f, "start {start}"),
            Action::Restart(start) => write!(f, "restart {start}"),
            Action::Stop(targets) => write!(f, "stop {}", listed(targets)),
            Action::Kill(targets) => write!(f, "kill {}", listed(targets)),
            Action::KillAt(targets, None) => write!(f, "kill-at {} never", listed(targets)),
            Action::KillAt(targets, Some(crash_point)) => {
                let word = word_for(&CRASH_TRIGGERS, &crash_point.occasion);
                let side = match crash_point.side {
                    Side::Before => "before",
                    Side::Within => "within",
                    Side::After => "after",
                };
                write!(f, "kill-at {} {side}={word}", listed(targets))?;
                if crash_point.count > 1 {
                    write!(f, " count={}", crash_point.count)?;
                }
                if crash_point.power {
                    f.write_str(" power")?;
                }
                match crash_point.back {
                    Some(back) => write!(f, " back={}", show_duration(back)),
                    None => Ok(()),
                }
            }
            Action::PowerLoss(targets) => write!(f, "power-loss {}", listed(targets)),
            Action::Pause(targets) => write!(f, "pause {}", listed(targets)),
            Action::Resume(targets) => write!(f, "resume {}", listed(targets)),
            Action::Cut(sides, MessageClass::All) => write!(f, "cut {sides}"),
            Action::Cut(sides, class) => {
                let word = word_for(&CLASSES, class);
                write!(f, "cut {sides} class={word}")
            }
            Action::Heal(None) => f.write_str("heal"),
            Action::Heal(Some(sides)) => write!(f, "heal {sides}"),
            Action::Reset(sides) => write!(f, "reset {sides}"),
            Action::HalfOpen(sides) => write!(f, "half-open {sides}"),
            Action::Link(sides, settings) => write!(f, "link {sides}{settings}"),
            Action::Disk(targets, fault) => {
                write!(f, "disk {} {}", listed(targets), show_disk_fault(fault))
            }
            Action::Clock(targets, ClockFault::JumpWall { by_ms }) => {
                let sign = if *by_ms < 0 { '-' } else { '+' };
                let by = std::time::Duration::from_millis(by_ms.unsigned_abs());
                write!(f, "clock {} jump={sign}{}", listed(targets), show_duration(by))
            }
            Action::Clock(targets, ClockFault::Drift { ppm }) => {
                write!(f, "clock {} drift={ppm:+}ppm", listed(targets))
            }
            Action::Clock(targets, ClockFault::DriftWall { ppm }) => {
                write!(f, "clock {} wall-drift={ppm:+}ppm", listed(targets))
            }
            Action::Clock(targets, ClockFault::Freeze) => {
                write!(f, "clock {} freeze", listed(targets))
            }
            Action::Clock(targets, ClockFault::FreezeWall) => {
                write!(f, "clock {} freeze-wall", listed(targets))
            }
            Action::CopyDisk(copy, of) => write!(f, "disk {copy} copy-of {of}"),
            Action::Processor(targets, step) => {
                write!(f, "processor {} step={}", listed(targets), show_duration(*step))
            }
            Action::Stall(targets, None) => write!(f, "stall {} never", listed(targets)),
            Action::Stall(targets, Some(stall)) => write!(f, "stall {} {stall}", listed(targets)),
            Action::Resolve(name, address) => write!(f, "resolve {name} to={address}"),
            Action::Ask(operation) => write!(f, "{operation}"),
        }
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.sites {
            StallSites::All => {}
            StallSites::Sample { one_in, salt } => write!(f, "call-sites={one_in} salt={salt} ")?,
            StallSites::Functions { one_in, salt } => write!(f, "functions={one_in} salt={salt} ")?,
            StallSites::Named(name) => write!(f, "function={} ", quoted(name))?,
        }
        if self.one_in != 1 {
            write!(f, "one-in={} ", self.one_in)?;
        }
        write!(f, "longest={}", show_duration(self.longest))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Of(target) => write!(f, "{target}"),
            Address::Ip(ip) => write!(f, "{ip}"),
            Address::Nobody => f.write_str(AlarmOf::NOBODY),
        }
    }
}

fn show_disk_fault(fault: &DiskFault) -> String {
    match fault {
        DiskFault::Bandwidth(bytes) => format!("bandwidth={}", show_size(*bytes)),
        DiskFault::SyncLatency(OperationTime { min_ns, max_ns, tail_per_10k, .. }) => {
            let [low, high] = [*min_ns, *max_ns].map(Duration::from_nanos);
            let latency = Value::Span(low, high);
            match tail_per_10k {
                0 => format!("sync-latency={latency}"),
                tail => format!("sync-latency={latency} tail={}", Value::Percent(*tail)),
            }
        }
        fault => word_for(&DISK_FAULTS, fault).to_owned(),
    }
}

impl fmt::Display for Expect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Expect::Exits { targets, code, log, within } => {
                write!(f, "{} exits", listed(targets))?;
                if let Some(code) = code {
                    write!(f, " code={code}")?;
                }
                if let Some(text) = log {
                    write!(f, " log={}", quoted(text))?;
                }
                f.write_str(&lasting("within", *within))
            }
            Expect::Running { targets, lasts } => {
                write!(f, "{} running{}", listed(targets), lasting("for", *lasts))
            }
            Expect::Ready { targets, within } => {
                write!(f, "{} ready{}", listed(targets), lasting("within", *within))
            }
            Expect::Log { targets, text, within } => {
                write!(f, "{} log={}{}", listed(targets), quoted(text), lasting("within", *within))
            }
            Expect::NoLog { targets, text, lasts } => {
                write!(f, "{} no-log={}{}", listed(targets), quoted(text), lasting("for", *lasts))
            }
            Expect::Leader { among, within } => {
                write!(f, "leader{}{}", in_these(among), lasting("within", *within))
            }
            Expect::NoLeader { among, within } => {
                write!(f, "no-leader{}{}", in_these(among), lasting("within", *within))
            }
            Expect::SameData { targets, within } => {
                write!(f, "same-data {}{}", listed(targets), lasting("within", *within))
            }
            Expect::DifferentData { targets } => write!(f, "different-data {}", listed(targets)),
            Expect::SameCluster { targets, within } => {
                write!(f, "same-cluster {}{}", listed(targets), lasting("within", *within))
            }
            Expect::DifferentCluster { targets } => {
                write!(f, "different-cluster {}", listed(targets))
            }
            Expect::Members { names, via, within } => {
                write!(f, "members {}", names.join(" "))?;
                write_via(f, via.as_ref())?;
                f.write_str(&lasting("within", *within))
            }
            Expect::Budget(budget) => write!(f, "{budget}"),
            Expect::ReadsSucceed => f.write_str("reads-succeed"),
            Expect::TermBelow(term) => write!(f, "term below={term}"),
            Expect::Checked(what) => write!(f, "checked {}", quoted_if_needed(what)),
            Expect::Finding(what) => write!(f, "finding {}", quoted_if_needed(what)),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.request)?;
        write_via(f, self.via.as_ref())?;
        f.write_str(&lasting("timeout", self.timeout))?;
        write_expected(f, &self.expect)
    }
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Extent::Key => Ok(()),
            Extent::Prefix => f.write_str(" prefix"),
            Extent::To(end) => write!(f, " to={}", setting_text(end)),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::Put { key, value, size, lease, prev_kv } => {
                write!(f, "put {} {}", free(key), free(value))?;
                if *size > 0 {
                    write!(f, " size={}", show_size(*size))?;
                }
                write_number(f, "lease", *lease)?;
                write_switch(f, "prev-kv", *prev_kv)
            }
            Request::Get { key, extent, how } => write!(f, "get {}{extent}{how}", free(key)),
            Request::Watch { key, extent, revision, lasts } => {
                write!(f, "watch {}{extent}", free(key))?;
                if let Some(revision) = revision {
                    write!(f, " rev={revision}")?;
                }
                write!(f, " for={}", show_duration(*lasts))
            }
            Request::Delete { key, extent, prev_kv } => {
                write!(f, "delete {}{extent}", free(key))?;
                write_switch(f, "prev-kv", *prev_kv)
            }
            Request::Txn { compare, success, failure } => {
                f.write_str("txn")?;
                write_joined(f, " if ", compare)?;
                write_joined(f, " then ", &in_branch(success))?;
                write_joined(f, " else ", &in_branch(failure))
            }
            Request::Compact { revision, physical } => {
                f.write_str("compact")?;
                if let Some(revision) = revision {
                    write!(f, " {revision}")?;
                }
                write_switch(f, "physical", *physical)
            }
            Request::LeaseGrant { id, ttl_s } => write!(f, "lease-grant {id} ttl={ttl_s}s"),
            Request::LeaseRevoke { id } => write!(f, "lease-revoke {id}"),
            Request::LeaseKeepAlive { id } => write!(f, "lease-keep-alive {id}"),
            Request::LeaseTimeToLive { id, keys } => {
                write!(f, "lease-time-to-live {id}").and_then(|()| write_switch(f, "keys", *keys))
            }
            Request::LeaseList => f.write_str("lease-list"),
            Request::MemberAdd { member, learner, urls } => {
                write!(f, "member-add {member}")?;
                write_switch(f, "learner", *learner)?;
                urls.iter().try_for_each(|urls| write!(f, " urls={}", setting_text(urls)))
            }
            Request::MemberRemove { member } => write!(f, "member-remove {member}"),
            Request::MemberUpdate { member, urls } => write_update(f, member, urls),
            Request::MemberPromote { member } => write!(f, "member-promote {member}"),
            Request::MemberList { serializable: true } => f.write_str("member-list serializable"),
            Request::MemberList { serializable: false } => f.write_str("member-list"),
            Request::MoveLeader { to } => write!(f, "move-leader {to}"),
            Request::Status => f.write_str("status"),
            Request::Http { path } => write!(f, "http {}", free(path)),
            Request::AlarmList => f.write_str("alarm-list"),
            Request::AlarmRaise(alarm) => write!(f, "alarm-raise {alarm}"),
            Request::AlarmDisarm(Some(alarm)) => write!(f, "alarm-disarm {alarm}"),
            Request::AlarmDisarm(None) => f.write_str("alarm-disarm"),
            Request::Defragment => f.write_str("defragment"),
            Request::Downgrade { action, version } => write_downgrade(f, *action, version),
            Request::HashDatabase => f.write_str("hash database"),
            Request::Hash { revision } => write_after(f, "hash", "rev", *revision),
            Request::Save { backup } => write!(f, "save {backup}"),
            Request::Login { user, password } => write_login(f, user, password),
            Request::Auth(requested) => write_auth(f, requested),
            Request::Concurrency(requested) => write_concurrency(f, requested),
        }
    }
}

impl fmt::Display for AlarmOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.word(), self.whose())
    }
}

impl fmt::Display for Compare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.field, free(&self.key), self.operator, free(&self.operand))
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with = |word: &str, text: &str| match text {
            "" => word.to_owned(),
            text => format!("{word} {}", quoted(text)),
        };
        f.write_str(&match self {
            Answer::Ok => "ok".to_owned(),
            Answer::Fail(text) => with("fail", text),
            Answer::Unknown(text) => with("unknown", text),
            Answer::Error(text) => with("error", text),
            Answer::Any => "any".to_owned(),
            Answer::Value(value) => format!("value={}", setting_text(value)),
            Answer::None => "none".to_owned(),
            Answer::Count(count) => format!("count={count}"),
            Answer::Keys(keys) => format!("keys={}", setting_text(&keys.join(","))),
            Answer::Events(events) => format!("events={}", setting_text(&events.join(", "))),
            Answer::Ttl(seconds) => format!("ttl={seconds}s"),
            Answer::ClusterVersion(version) => format!("cluster-version={}", setting_text(version)),
            Answer::Metric(series, value) => {
                format!("metric={}", quoted(&format!("{series} {value}")))
            }
            Answer::Revision(revision) => format!("revision={revision}"),
            Answer::Hash(backup) => format!("hash={backup}"),
            Answer::Alarm(alarm) => format!("{}={}", alarm.word(), alarm.whose()),
            Answer::Succeeded => "succeeded".to_owned(),
            Answer::NotSucceeded => "not-succeeded".to_owned(),
        })
    }
}

fn write_login(f: &mut fmt::Formatter<'_>, user: &str, password: &str) -> fmt::Result {
    write!(f, "login {} password={}", free(user), setting_text(password))
}

/// Writes `word`, then `name=number` unless the number is zero.
fn write_after(f: &mut fmt::Formatter<'_>, word: &str, name: &str, number: i64) -> fmt::Result {
    f.write_str(word)?;
    write_number(f, name, number)
}

fn write_auth(f: &mut fmt::Formatter<'_>, requested: &AuthCall) -> fmt::Result {
    let word = |name: &String| free(name);
    let text = |blob: &Blob| String::from_utf8_lossy(&blob.0).into_owned();
    let keys = |key: &Blob, end: &Blob| match end.is_empty() {
        true => free(&text(key)),
        false => format!("{} to={}", free(&text(key)), setting_text(&text(end))),
    };
    match requested {
        AuthCall::Enable => f.write_str("auth enable"),
        AuthCall::Disable => f.write_str("auth disable"),
        AuthCall::Status => f.write_str("auth status"),
        AuthCall::UserAdd { user, password } => {
            write!(f, "user add {} password={}", word(user), setting_text(password))
        }
        AuthCall::UserDelete { user } => write!(f, "user delete {}", word(user)),
        AuthCall::UserPassword { user, password } => {
            write!(f, "user password {} password={}", word(user), setting_text(password))
        }
        AuthCall::UserGrant { user, role } => write!(f, "user grant {} {}", word(user), word(role)),
        AuthCall::UserRevoke { user, role } => {
            write!(f, "user revoke {} {}", word(user), word(role))
        }
        AuthCall::UserGet { user } => write!(f, "user get {}", word(user)),
        AuthCall::UserList => f.write_str("user list"),
        AuthCall::RoleGet { role } => write!(f, "role get {}", word(role)),
        AuthCall::RoleList => f.write_str("role list"),
        AuthCall::RoleAdd { role } => write!(f, "role add {}", word(role)),
        AuthCall::RoleDelete { role } => write!(f, "role delete {}", word(role)),
        AuthCall::RoleGrant { role, right, key, range_end } => {
            write!(f, "role grant {} {} {}", word(role), right.word(), keys(key, range_end))
        }
        AuthCall::RoleRevoke { role, key, range_end } => {
            write!(f, "role revoke {} {}", word(role), keys(key, range_end))
        }
    }
}

fn write_concurrency(f: &mut fmt::Formatter<'_>, requested: &ConcurrencyCall) -> fmt::Result {
    let word = |blob: &Blob| free(&String::from_utf8_lossy(&blob.0));
    write!(f, "{} {}", requested.word(), word(requested.name()))?;
    if let Some(value) = requested.value() {
        write!(f, " {}", word(value))?;
    }
    write_number(f, "lease", requested.contender().map_or(0, |contender| contender.lease))
}

fn write_update(f: &mut fmt::Formatter<'_>, member: &str, urls: &str) -> fmt::Result {
    write!(f, "member-update {member} urls={}", setting_text(urls))
}

fn write_downgrade(
    f: &mut fmt::Formatter<'_>,
    action: DowngradeAction,
    version: &str,
) -> fmt::Result {
    match action {
        DowngradeAction::Cancel => write!(f, "downgrade {}", action.word()),
        _ => write!(f, "downgrade {} {}", action.word(), free(version)),
    }
}

/// Writes `; expect ...`, unless `answers` is empty.
fn write_expected(f: &mut fmt::Formatter<'_>, answers: &[Answer]) -> fmt::Result {
    if answers.is_empty() {
        return Ok(());
    }
    let answers: Vec<String> = answers.iter().map(Answer::to_string).collect();
    write!(f, "; expect {}", answers.join(" "))
}

fn listed(targets: &[Target]) -> String {
    let names: Vec<String> = targets.iter().map(Target::to_string).collect();
    names.join(" ")
}

fn in_these(among: &[Target]) -> String {
    if among == [Target::All] { String::new() } else { format!(" in {}", listed(among)) }
}

fn lasting(name: &str, time: Option<std::time::Duration>) -> String {
    time.map_or_else(String::new, |time| format!(" {name}={}", show_duration(time)))
}

/// A positional word, quoted if it could be parsed as something else.
fn free(text: &str) -> String {
    if text.contains('=') { quoted(text) } else { quoted_if_needed(text) }
}

/// The value of a setting.
fn setting_text(text: &str) -> String {
    quoted_if_needed(text)
}

fn write_all(f: &mut fmt::Formatter<'_>, items: &[impl fmt::Display]) -> fmt::Result {
    items.iter().try_for_each(|item| write!(f, "{item}"))
}

/// Formats the requests of a transaction's branch.
fn in_branch(requests: &[Request]) -> Vec<String> {
    let shown = requests.iter().map(|request| match request {
        Request::Txn { .. } => format!("( {request} )"),
        request => request.to_string(),
    });
    shown.collect()
}

fn write_joined(
    f: &mut fmt::Formatter<'_>,
    word: &str,
    items: &[impl fmt::Display],
) -> fmt::Result {
    for (index, item) in items.iter().enumerate() {
        f.write_str(if index == 0 { word } else { " and " })?;
        write!(f, "{item}")?;
    }
    Ok(())
}

fn write_via(f: &mut fmt::Formatter<'_>, via: Option<&Target>) -> fmt::Result {
    via.into_iter().try_for_each(|via| write!(f, " via={via}"))
}

fn write_number(f: &mut fmt::Formatter<'_>, name: &str, number: i64) -> fmt::Result {
    if number == 0 { Ok(()) } else { write!(f, " {name}={number}") }
}

fn write_switch(f: &mut fmt::Formatter<'_>, name: &str, is_on: bool) -> fmt::Result {
    if is_on { write!(f, " {name}") } else { Ok(()) }
}
