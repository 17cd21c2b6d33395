//! The settings on which detsim's checks and advice depend, with their types and etcd's defaults.

use std::time::Duration;

use detsim_record::{Features, Retention, Settings};

use crate::{Flags, go_bool, go_duration, go_integer, value_of};

/// A member's heartbeat interval and election timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Timing {
    pub heartbeat_ms: u64,
    pub election_ms: u64,
}

impl Timing {
    /// The shortest TTL that etcd grants. It rounds one and a half election timeouts down to whole
    /// heartbeats.
    pub fn lease_ttl_min_s(self) -> u64 {
        let ticks = (self.election_ms / self.heartbeat_ms).saturating_mul(3) / 2;
        ticks.saturating_mul(self.heartbeat_ms).div_ceil(1_000)
    }
}

/// The size of the database above which etcd refuses writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// This many bytes.
    Bytes(u64),
    /// The flag is negative, so there is no limit.
    Off,
}

impl Quota {
    /// etcd's default.
    pub const DEFAULT_BYTES: u64 = 2 << 30;

    /// The quota, or etcd's default as a usual size of a large database if there is none.
    pub fn bytes_or_default(self) -> u64 {
        match self {
            Quota::Bytes(bytes) => bytes,
            Quota::Off => Quota::DEFAULT_BYTES,
        }
    }
}

/// How one server is configured. Each field is named after its flag. A field is an `Option` if its
/// default depends on the release, and a method then gives its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Config {
    pub timing: Timing,
    pub quota: Quota,
    pub retention: Retention,
    pub max_txn_ops: u64,
    pub max_learners: u64,
    pub max_request_bytes: u64,
    /// 0 means no limit, as it does for `max_snapshots`.
    pub max_wals: u64,
    pub max_snapshots: u64,
    pub compaction_batch_limit: u64,
    pub compaction_sleep: Duration,
    pub backend_batch_interval: Duration,
    pub progress_interval: Duration,
    /// `grpc-keepalive-interval`, if it is set and turns the pings on.
    pub keepalive_interval: Option<Duration>,
    pub auth_token_ttl_s: u64,
    /// Whether `auth-token` is `simple`.
    pub has_simple_tokens: bool,
    /// Whether `auth-token` is `jwt`.
    pub signs_tokens: bool,
    pub snapshot_count: Option<u64>,
    pub snapshot_catchup_entries: Option<u64>,
    pub max_concurrent_streams: Option<u64>,
    /// Zero turns the check off.
    pub corrupt_check_time: Duration,
    /// `log-level=debug` turns this on too.
    pub enable_pprof: bool,
    pub pre_vote: Option<bool>,
    pub strict_reconfig_check: bool,
    pub force_new_cluster: bool,
    pub unsafe_no_fsync: bool,
    pub client_cert_auth: bool,
    pub peer_auto_tls: bool,
    /// Whether the member compares its data's hash with its peers when it starts.
    pub initial_corrupt_check: bool,
}

/// The error of [`Config::read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// The settings that could not be read, as they were given.
    pub settings: Flags,
    /// The other settings, with etcd's defaults in place of those. etcd exits for a malformed
    /// value, so this suits only a caller whose run then shows that exit.
    pub rest: Box<Config>,
}

impl Default for Config {
    fn default() -> Config {
        // A record of a run without flags has the same defaults.
        let recorded = Settings::default();
        Config {
            timing: Timing { heartbeat_ms: 100, election_ms: recorded.election_timeout_ms },
            quota: Quota::Bytes(Quota::DEFAULT_BYTES),
            retention: Retention::All,
            max_txn_ops: recorded.max_txn_ops as u64,
            max_learners: recorded.max_learners as u64,
            max_request_bytes: recorded.max_request_bytes,
            max_wals: 5,
            max_snapshots: 5,
            compaction_batch_limit: recorded.compaction_batch_limit,
            compaction_sleep: Duration::from_millis(recorded.compaction_sleep_ms),
            backend_batch_interval: Duration::from_millis(100),
            progress_interval: Duration::from_secs(600),
            keepalive_interval: None,
            auth_token_ttl_s: recorded.auth_token_ttl_s,
            has_simple_tokens: true,
            signs_tokens: false,
            snapshot_count: None,
            snapshot_catchup_entries: None,
            max_concurrent_streams: None,
            corrupt_check_time: Duration::ZERO,
            enable_pprof: false,
            pre_vote: None,
            strict_reconfig_check: true,
            force_new_cluster: false,
            unsafe_no_fsync: false,
            client_cert_auth: false,
            peer_auto_tls: false,
            initial_corrupt_check: false,
        }
    }
}

impl Config {
    /// Reads [effective](crate::effective) settings. Of two with one name, the first counts.
    ///
    /// # Errors
    ///
    /// If a setting that this type holds has a malformed value.
    pub fn read(settings: &[(String, String)]) -> Result<Config, Malformed> {
        let mut config = Config::default();
        let counts_revisions = value_of(settings, "auto-compaction-mode") == Some("revision");
        let mut malformed = Flags::new();
        for (name, value) in settings.iter().rev() {
            if config
                .set(name.trim_start_matches("experimental-"), value, counts_revisions)
                .is_none()
            {
                malformed.insert(0, (name.clone(), value.clone()));
            }
        }
        match malformed.is_empty() {
            true => Ok(config),
            false => Err(Malformed { settings: malformed, rest: Box::new(config) }),
        }
    }

    /// Like [`Config::read`], with [`Malformed::rest`] in place of the error.
    pub fn of_readable(settings: &[(String, String)]) -> Config {
        Config::read(settings).unwrap_or_else(|malformed| *malformed.rest)
    }

    /// Returns `None` if the value is malformed.
    fn set(&mut self, flag: &str, value: &str, counts_revisions: bool) -> Option<()> {
        let count = || u64::try_from(go_integer(value)?).ok();
        // For most flags, zero asks for the default, or keeps the member from starting.
        let above_zero = |default| count().map(|count| if count == 0 { default } else { count });
        let unless_zero = || count().map(|count| (count > 0).then_some(count));
        let time =
            |default| go_duration(value).map(|time| if time.is_zero() { default } else { time });
        match flag {
            "heartbeat-interval" => {
                self.timing.heartbeat_ms = above_zero(self.timing.heartbeat_ms)?
            }
            "election-timeout" => self.timing.election_ms = above_zero(self.timing.election_ms)?,
            "quota-backend-bytes" if go_integer(value)? < 0 => self.quota = Quota::Off,
            "quota-backend-bytes" => self.quota = Quota::Bytes(above_zero(Quota::DEFAULT_BYTES)?),
            "auto-compaction-retention" => self.retention = retention(value, counts_revisions)?,
            "max-txn-ops" => self.max_txn_ops = count()?,
            "max-learners" => self.max_learners = count()?,
            "max-request-bytes" => self.max_request_bytes = above_zero(self.max_request_bytes)?,
            "max-wals" => self.max_wals = count()?,
            "max-snapshots" => self.max_snapshots = count()?,
            "compaction-batch-limit" => {
                self.compaction_batch_limit = above_zero(self.compaction_batch_limit)?;
            }
            "compaction-sleep-interval" => self.compaction_sleep = time(self.compaction_sleep)?,
            "backend-batch-interval" => {
                self.backend_batch_interval = time(self.backend_batch_interval)?;
            }
            "watch-progress-notify-interval" => {
                const MINIMUM: Duration = Duration::from_millis(100);
                self.progress_interval = time(self.progress_interval)?.max(MINIMUM);
            }
            "grpc-keepalive-interval" => {
                self.keepalive_interval = Some(go_duration(value)?).filter(|it| !it.is_zero());
            }
            "auth-token-ttl" => self.auth_token_ttl_s = above_zero(self.auth_token_ttl_s)?,
            "auth-token" => {
                self.has_simple_tokens = value == "simple";
                self.signs_tokens = value.split(',').next() == Some("jwt");
            }
            "snapshot-count" => self.snapshot_count = unless_zero()?,
            "snapshot-catchup-entries" => self.snapshot_catchup_entries = unless_zero()?,
            "max-concurrent-streams" => self.max_concurrent_streams = unless_zero()?,
            "corrupt-check-time" => self.corrupt_check_time = go_duration(value)?,
            "enable-pprof" => self.enable_pprof |= go_bool(value)?,
            "log-level" => self.enable_pprof |= value == "debug",
            "pre-vote" => self.pre_vote = Some(go_bool(value)?),
            "strict-reconfig-check" => self.strict_reconfig_check = go_bool(value)?,
            "force-new-cluster" => self.force_new_cluster = go_bool(value)?,
            "unsafe-no-fsync" => self.unsafe_no_fsync = go_bool(value)?,
            "client-cert-auth" => self.client_cert_auth = go_bool(value)?,
            "peer-auto-tls" => self.peer_auto_tls = go_bool(value)?,
            "initial-corrupt-check" => self.initial_corrupt_check |= go_bool(value)?,
            "feature-gates" => {
                let mut gates = value.rsplit(',').map(str::trim);
                if let Some(is_on) = gates.find_map(|it| it.strip_prefix("InitialCorruptCheck=")) {
                    self.initial_corrupt_check |= go_bool(is_on)?;
                }
            }
            _ => {}
        }
        Some(())
    }

    /// What the checkers need to know besides limits and timeouts.
    pub fn features(&self) -> Features {
        Features {
            signs_tokens: self.signs_tokens,
            client_cert_auth: self.client_cert_auth,
            compacts_automatically: self.retention != Retention::All,
            checks_corruption: !self.corrupt_check_time.is_zero(),
            serves_profiles: self.enable_pprof,
            unsafe_no_fsync: self.unsafe_no_fsync,
            streams_max: self.max_concurrent_streams,
            snapshot_count: self.snapshot_count,
            catch_up_entries: self.snapshot_catchup_entries,
        }
    }

    /// The entries between two Raft snapshots in etcd 3.`minor`. Without a minor version, the
    /// default is the largest of any release.
    pub fn snapshot_count_in(&self, minor: Option<u32>) -> u64 {
        self.snapshot_count.unwrap_or(if minor >= Some(6) { 10_000 } else { 100_000 })
    }

    /// Whether etcd 3.`minor` uses pre-vote. Without a minor version, a current release is meant.
    pub fn has_pre_vote_in(&self, minor: Option<u32>) -> bool {
        self.pre_vote.unwrap_or(minor.is_none_or(|minor| minor >= 5))
    }
}

/// Reads `auto-compaction-retention`. As in etcd, a number without a unit means revisions or hours,
/// and in the mode `revision` a duration counts as its nanoseconds.
fn retention(text: &str, counts_revisions: bool) -> Option<Retention> {
    const HOUR_MS: u64 = 3_600_000;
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

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &str) -> Result<Config, Malformed> {
        let pairs = settings.split(' ').filter_map(|setting| setting.split_once('='));
        Config::read(&Flags::from_iter(pairs.map(|(name, it)| (name.into(), it.into()))))
    }

    #[test]
    fn a_retention_is_read_as_etcd_reads_it() {
        for (text, counts_revisions, expected) in [
            ("90m", false, Some(Retention::Period(5_400_000))),
            ("1h30m", false, Some(Retention::Period(5_400_000))),
            ("1.5h", false, Some(Retention::Period(5_400_000))),
            ("5m0s", false, Some(Retention::Period(300_000))),
            ("2", false, Some(Retention::Period(7_200_000))),
            ("2", true, Some(Retention::Revisions(2))),
            ("2us", true, Some(Retention::Revisions(2_000))),
            ("0m0s", false, Some(Retention::All)),
            ("0", true, Some(Retention::All)),
            ("1.5", false, None),
            ("1d", false, None),
        ] {
            assert_eq!(retention(text, counts_revisions), expected, "{text}");
        }
    }

    #[test]
    fn values_have_the_syntax_of_go_and_the_meaning_of_etcd() {
        let config = read(
            "election-timeout=0x800 max-txn-ops=0 max-request-bytes=0 quota-backend-bytes=-1 \
             pre-vote=F experimental-compaction-sleep-interval=1m0s",
        );
        let expected = Config {
            timing: Timing { heartbeat_ms: 100, election_ms: 2_048 },
            max_txn_ops: 0,
            quota: Quota::Off,
            pre_vote: Some(false),
            compaction_sleep: Duration::from_secs(60),
            ..Config::default()
        };
        assert_eq!(config, Ok(expected));
    }

    #[test]
    fn the_features_follow_the_values_and_not_their_spelling() {
        let off = "corrupt-check-time=0m auto-compaction-retention=0.0s snapshot-count=0x0";
        assert_eq!(read(off).unwrap().features(), Features::default());
        let on =
            read("experimental-corrupt-check-time=5m max-concurrent-streams=0x10 log-level=debug");
        let (checks_corruption, serves_profiles, streams_max) = (true, true, Some(16));
        let expected =
            Features { checks_corruption, serves_profiles, streams_max, ..Features::default() };
        assert_eq!(on.unwrap().features(), expected);
    }

    #[test]
    fn each_malformed_value_is_named() {
        let error = read("max-wals=-1 name=a pre-vote=yes election-timeout=2000").unwrap_err();
        let names = Vec::from_iter(error.settings.iter().map(|(name, _)| name.as_str()));
        assert_eq!(names, ["max-wals", "pre-vote"]);
        assert_eq!(error.rest.timing.election_ms, 2_000);
    }

    #[test]
    fn a_feature_gate_may_have_any_boolean_value() {
        for (value, is_on) in [("true", true), ("1", true), ("0", false)] {
            let config = read(&format!("feature-gates=A=1,InitialCorruptCheck={value}"));
            assert_eq!(config.unwrap().initial_corrupt_check, is_on, "{value}");
        }
    }
}
