//! Records each server process with its release and flags. Checkers go by the flags that processes
//! really had, whichever statement gave them.

use std::time::Duration;

use detsim_language::flags::SERVER;
use detsim_record::{
    History, MemberIndex, ProcessFlags, Ready, Retention, ServerProcess, Settings, means_true,
};
use detsim_settings::{go_duration, go_integer, value_of};
use detsim_world::{Launch, World};

/// Records that a server starts now, and widens the history's settings to cover its flags.
pub fn record(history: &mut History, world: &dyn World, member: MemberIndex, launch: &Launch) {
    let started = world.now();
    let flags = launch.settings().to_vec();
    let mut process = ServerProcess { member, started, flags, ..ServerProcess::default() };
    // The servers of a run are numbered from 1, and `number` treats 0 as absent.
    let server = process.number(SERVER).unwrap_or(1) as usize;
    process.release = world.releases().get(server - 1).copied().flatten();
    // A detcd in a cluster with a real etcd is told to behave as that etcd's version.
    if process.minor().is_none()
        && let Some(etcd) = world.releases().into_iter().flatten().next()
    {
        process.flags.push(("compat-version".to_owned(), format!("3.{}", etcd.minor)));
    }
    process.unread = read_flags(&mut process);
    process.unread.extend(launch.unread_file.iter().map(|path| format!("config-file={path}")));
    process.settings = settings(&process, &history.settings);
    history.settings = if history.processes.is_empty() {
        process.settings.clone()
    } else {
        covering(&history.settings, &process.settings)
    };
    history.processes.push(process);
}

/// etcd's default for `--heartbeat-interval`.
const HEARTBEAT_MS: u64 = 100;
/// The largest default of any release for `--snapshot-count`.
const SNAPSHOT_COUNT: u64 = 100_000;
/// etcd's default and its minimum for `--watch-progress-notify-interval`.
const PROGRESS_DEFAULT_MS: u64 = 600_000;
const PROGRESS_MIN_MS: u64 = 100;

/// A member's heartbeat interval and election timeout.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat_ms: u64,
    pub election_ms: u64,
}

impl Timing {
    /// The timing that these flags give. A value that is not a number above zero keeps a member
    /// from starting, so the default stands in for it.
    pub fn of(flags: &[(String, String)]) -> Timing {
        let number = |name| value_of(flags, name)?.parse().ok().filter(|ms| *ms > 0);
        Timing {
            heartbeat_ms: number("heartbeat-interval").unwrap_or(HEARTBEAT_MS),
            election_ms: number("election-timeout")
                .unwrap_or(Settings::default().election_timeout_ms),
        }
    }

    /// The shortest TTL that etcd grants. It rounds one and a half election timeouts down to whole
    /// heartbeats.
    pub fn lease_ttl_min_s(self) -> u64 {
        let ticks = (self.election_ms / self.heartbeat_ms).saturating_mul(3) / 2;
        ticks.saturating_mul(self.heartbeat_ms).div_ceil(1_000)
    }
}

/// Derives the limits and timeouts of one process from its flags. Other settings are taken from
/// `of_run`.
fn settings(process: &ServerProcess, of_run: &Settings) -> Settings {
    let default = Settings::default();
    let number = |flag, default| process.number(flag).unwrap_or(default);
    // Unlike for the other flags, 0 is a real limit for these counts and not the default.
    let number_allowing_zero =
        |flag, default| process.flag(flag).and_then(|value| value.parse().ok()).unwrap_or(default);
    let timing = Timing::of(&process.flags);
    let sleep = process.flag("compaction-sleep-interval").and_then(go_duration).unwrap_or_default();
    Settings {
        max_txn_ops: number_allowing_zero("max-txn-ops", default.max_txn_ops),
        max_learners: number_allowing_zero("max-learners", default.max_learners),
        election_timeout_ms: timing.election_ms,
        lease_ttl_min_s: timing.lease_ttl_min_s() as i64,
        quota_bytes: number("quota-backend-bytes", default.quota_bytes),
        max_request_bytes: number("max-request-bytes", default.max_request_bytes),
        compaction_batch_limit: number("compaction-batch-limit", default.compaction_batch_limit),
        // The sleep only lengthens a deadline, so one below the default counts as the default.
        compaction_sleep_ms: default.compaction_sleep_ms.max(sleep.as_millis() as u64),
        auth_token_ttl_s: number("auth-token-ttl", default.auth_token_ttl_s),
        ..*of_run
    }
}

/// The flags whose numbers or durations the checkers rely on.
const NUMBERS: [&str; 9] = [
    "heartbeat-interval",
    "election-timeout",
    "max-txn-ops",
    "max-learners",
    QUOTA,
    "max-request-bytes",
    "compaction-batch-limit",
    "auth-token-ttl",
    "snapshot-count",
];
const DURATIONS: [&str; 2] = ["compaction-sleep-interval", "watch-progress-notify-interval"];
const QUOTA: &str = "quota-backend-bytes";
const RETENTION: &str = "auto-compaction-retention";

/// Rewrites Go's other spellings of numbers, such as `0x10`, as decimal ones. Returns the flags that
/// cannot be read, as `name=value`.
fn read_flags(process: &mut ServerProcess) -> Vec<String> {
    let mode = process.flag("auto-compaction-mode").map(str::to_owned);
    let mut unread = Vec::new();
    for (given, value) in &mut process.flags {
        let name = given.trim_start_matches("experimental-");
        let is_read = if NUMBERS.contains(&name) {
            // Only the quota has a meaning below zero, which is that there is none.
            let number = go_integer(value).filter(|number| *number >= 0 || name == QUOTA);
            number.inspect(|number| *value = number.to_string()).is_some()
        } else if DURATIONS.contains(&name) {
            go_duration(value).is_some()
        } else {
            name != RETENTION || retention(value, mode.as_deref()).is_some()
        };
        if !is_read {
            unread.push(format!("{given}={value}"));
        }
    }
    unread
}

/// What the flags of each real server promise, such as how much history it keeps.
///
/// A process with an unread flag is left out if it never served, since etcd exits for a malformed
/// one. If it has served, nothing is promised, because the rules about flags need those of all
/// processes. The judge then leaves the run undecided.
pub fn promises(history: &History, ready: &[Ready]) -> Vec<ProcessFlags> {
    let mut served = ready.iter().filter_map(|ready| history.process_at(ready.member, ready.at));
    if served.any(|process| !process.unread.is_empty()) {
        return Vec::new();
    }
    history.processes.iter().filter(|process| process.unread.is_empty()).map(promises_of).collect()
}

/// Reads `--auto-compaction-retention`. As in etcd, a number without a unit means revisions or
/// hours, and in the mode `revision` a duration counts as its nanoseconds.
fn retention(text: &str, mode: Option<&str>) -> Option<Retention> {
    const HOUR_MS: u64 = 3_600_000;
    let counts_revisions = mode == Some("revision");
    Some(match text.parse::<u64>() {
        _ if text.is_empty() || go_duration(text) == Some(Duration::ZERO) => Retention::All,
        Ok(0) => Retention::All,
        Ok(count) if counts_revisions => Retention::Revisions(count.try_into().ok()?),
        Ok(hours) => Retention::Period(hours.checked_mul(HOUR_MS)?),
        Err(_) if counts_revisions => {
            Retention::Revisions(go_duration(text)?.as_nanos().try_into().ok()?)
        }
        Err(_) => Retention::Period(go_duration(text)?.as_millis() as u64),
    })
}

/// What the flags of one process promise. All of them must have been read.
fn promises_of(process: &ServerProcess) -> ProcessFlags {
    let is_on = |flag, default| process.flag(flag).map_or(default, means_true);
    let mode = process.flag("auto-compaction-mode");
    let kept = process.flag(RETENTION).map(|text| retention(text, mode).expect("it was read"));
    let progress = process.flag("watch-progress-notify-interval").and_then(go_duration);
    let is_simple = process.flag("auth-token").is_none_or(|kind| kind == "simple");
    ProcessFlags {
        at: process.started,
        member: process.member,
        retention: kept.unwrap_or(Retention::All),
        snapshot_count: process.number("snapshot-count").unwrap_or(SNAPSHOT_COUNT),
        // Pre-vote is on by default since etcd 3.5.
        pre_vote: is_on("pre-vote", process.minor() != Some(4)),
        strict_reconfig_check: is_on("strict-reconfig-check", true),
        max_request_bytes: process.settings.max_request_bytes,
        progress_interval_ms: match progress {
            None | Some(Duration::ZERO) => PROGRESS_DEFAULT_MS,
            Some(interval) => PROGRESS_MIN_MS.max(interval.as_millis() as u64),
        },
        token_ttl_ms: is_simple.then_some(process.settings.auth_token_ttl_s.saturating_mul(1_000)),
    }
}

/// Merges two settings so that the checkers accept the behaviour of either process. A limit that
/// excuses a refusal or an expiry, such as the quota, takes the smaller value. A limit that must
/// not be exceeded, or that excuses a delay, takes the larger one.
fn covering(one: &Settings, other: &Settings) -> Settings {
    Settings {
        max_txn_ops: one.max_txn_ops.max(other.max_txn_ops),
        max_learners: one.max_learners.max(other.max_learners),
        election_timeout_ms: one.election_timeout_ms.max(other.election_timeout_ms),
        lease_ttl_min_s: one.lease_ttl_min_s.min(other.lease_ttl_min_s),
        quota_bytes: one.quota_bytes.min(other.quota_bytes),
        max_request_bytes: one.max_request_bytes.min(other.max_request_bytes),
        compaction_batch_limit: one.compaction_batch_limit.min(other.compaction_batch_limit),
        compaction_sleep_ms: one.compaction_sleep_ms.max(other.compaction_sleep_ms),
        auth_token_ttl_s: one.auth_token_ttl_s.min(other.auth_token_ttl_s),
        ..*one
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::Time;

    use super::*;

    #[test]
    fn a_retention_is_read_as_etcd_reads_it() {
        for (text, mode, expected) in [
            ("90m", None, Some(Retention::Period(5_400_000))),
            ("1h30m", None, Some(Retention::Period(5_400_000))),
            ("1.5h", Some("periodic"), Some(Retention::Period(5_400_000))),
            ("5m0s", None, Some(Retention::Period(300_000))),
            ("2", None, Some(Retention::Period(7_200_000))),
            ("2", Some("revision"), Some(Retention::Revisions(2))),
            ("2us", Some("revision"), Some(Retention::Revisions(2_000))),
            ("0m0s", None, Some(Retention::All)),
            ("0", Some("revision"), Some(Retention::All)),
            ("1.5", None, None),
            ("1d", None, None),
        ] {
            assert_eq!(retention(text, mode), expected, "{text}");
        }
    }

    #[test]
    fn an_unread_flag_is_reported_if_its_process_has_served() {
        let process = |member, value: &str| {
            let flags = [("watch-progress-notify-interval", value), ("snapshot-count", "0x10")];
            let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let mut process =
                ServerProcess { member: MemberIndex(member), flags, ..ServerProcess::default() };
            process.unread = read_flags(&mut process);
            process
        };
        let processes = vec![process(0, "1m30s"), process(1, "soon")];
        assert_eq!(processes[1].unread, ["watch-progress-notify-interval=soon"]);
        let history = History { processes, ..History::default() };
        let ready = |member| [Ready { at: Time::ZERO, member: MemberIndex(member) }];
        let [read] = &promises(&history, &ready(0))[..] else { panic!("one process was read") };
        assert_eq!((read.progress_interval_ms, read.snapshot_count), (90_000, 16));
        assert_eq!(promises(&history, &ready(1)), []);
    }
}
