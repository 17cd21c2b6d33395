//! Records each server process with its release and flags. Checkers go by the flags that processes
//! really had, whichever statement gave them.

use detsim_language::flags::SERVER;
use detsim_record::{History, MemberIndex, ProcessFlags, Ready, ServerProcess, Settings};
use detsim_settings::{Config, go_integer};
use detsim_world::{Launch, World};

/// Records that a server starts now, and widens the history's settings to cover its flags.
pub fn record(history: &mut History, world: &dyn World, member: MemberIndex, launch: &Launch) {
    let started = world.now();
    let flags = launch.settings().to_vec();
    let mut process = ServerProcess { member, started, flags, ..ServerProcess::default() };
    // The servers of a run are numbered from 1.
    let server =
        process.flag(SERVER).and_then(go_integer).map_or(1, |number| number.max(1) as usize);
    process.release = world.releases().get(server - 1).copied().flatten();
    // A detcd in a cluster with a real etcd is told to behave as that etcd's version.
    if process.minor().is_none()
        && let Some(etcd) = world.releases().into_iter().flatten().next()
    {
        process.flags.push(("compat-version".to_owned(), format!("3.{}", etcd.minor)));
    }
    let config = read_flags(&mut process);
    process.unread.extend(launch.unread_file.iter().map(|path| format!("config-file={path}")));
    process.features = config.features();
    process.settings = settings(&config, &history.settings);
    history.settings = if history.processes.is_empty() {
        process.settings.clone()
    } else {
        covering(&history.settings, &process.settings)
    };
    history.processes.push(process);
}

/// The limits and timeouts of one process. Other settings are taken from `of_run`.
fn settings(config: &Config, of_run: &Settings) -> Settings {
    // The sleep only lengthens a deadline, so one below the default counts as the default.
    let sleep = config.compaction_sleep.max(Config::default().compaction_sleep);
    Settings {
        max_txn_ops: config.max_txn_ops as usize,
        max_learners: config.max_learners as usize,
        election_timeout_ms: config.timing.election_ms,
        lease_ttl_min_s: config.timing.lease_ttl_min_s() as i64,
        quota_bytes: config.quota.bytes_or_default(),
        max_request_bytes: config.max_request_bytes,
        compaction_batch_limit: config.compaction_batch_limit,
        compaction_sleep_ms: sleep.as_millis() as u64,
        auth_token_ttl_s: config.auth_token_ttl_s,
        keepalive_interval_ms: config.keepalive_interval.map(|it| it.as_millis() as u64),
        ..*of_run
    }
}

/// Reads a process's flags, and records those that are malformed.
fn read_flags(process: &mut ServerProcess) -> Config {
    Config::read(&process.flags).unwrap_or_else(|malformed| {
        let settings = malformed.settings.iter();
        process.unread.extend(settings.map(|(name, value)| format!("{name}={value}")));
        *malformed.rest
    })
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

/// What the flags of one process promise. All of them must have been read.
fn promises_of(process: &ServerProcess) -> ProcessFlags {
    let config = Config::read(&process.flags).expect("no flag is unread");
    ProcessFlags {
        at: process.started,
        member: process.member,
        retention: config.retention,
        snapshot_count: config.snapshot_count_in(None),
        pre_vote: config.has_pre_vote_in(process.minor()),
        strict_reconfig_check: config.strict_reconfig_check,
        max_request_bytes: config.max_request_bytes,
        progress_interval_ms: config.progress_interval.as_millis() as u64,
        token_ttl_ms: config
            .has_simple_tokens
            .then_some(config.auth_token_ttl_s.saturating_mul(1_000)),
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
        keepalive_interval_ms: [one, other].iter().filter_map(|it| it.keepalive_interval_ms).min(),
        ..*one
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::Time;

    use super::*;

    #[test]
    fn an_unread_flag_is_reported_if_its_process_has_served() {
        let process = |member, value: &str| {
            let flags = [("watch-progress-notify-interval", value), ("snapshot-count", "0x10")];
            let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let mut process =
                ServerProcess { member: MemberIndex(member), flags, ..ServerProcess::default() };
            read_flags(&mut process);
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
