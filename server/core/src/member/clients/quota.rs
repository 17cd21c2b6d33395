//! The space quota (contract-cluster.md, sections 8.2 and 8.3; contract-api.md, section 2.10).
//!
//! Every member checks its own size, and raises the NOSPACE alarm with its own ID; the alarm is
//! replicated, and stays until it is disarmed. The database's size is checked when a request
//! arrives, and again when its entry is applied. An entry that fails only the second check still
//! takes effect, because members would otherwise diverge, but its client gets an error.

use crate::api::{Request, check};
use crate::config::Config;
use crate::config::quote::size;
use crate::id::MemberId;
use crate::member::part::Action;
use crate::member::part::waiters::ProposalWaiter;
use crate::member::persistence::DatabaseQueue;
use crate::planted::{Defect, Planted};
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::state::State;

/// The largest quota that etcd recommends. A larger one only causes a warning.
const MAX_BYTES: u64 = 8 * 1024 * 1024 * 1024;

/// The quota in bytes, or `None` if a negative setting disables it.
pub fn limit(config: &Config) -> Option<u64> {
    u64::try_from(config.quota_or_default()).ok()
}

/// The lines that a member logs about its quota at startup.
pub fn startup_lines(config: &Config) -> Vec<LogLine> {
    let line = |level, text| LogLine::new(level, text).with("quota-name", "v3-applier");
    let Some(bytes) = limit(config) else {
        let given = config.quota_backend_bytes;
        return vec![line(Level::Info, "disabled backend quota").with("quota-size-bytes", given)];
    };
    let sized =
        |line: LogLine| line.with("quota-size-bytes", bytes).with("quota-size", size(bytes));
    let mut lines = Vec::new();
    if bytes > MAX_BYTES {
        lines.push(
            sized(line(Level::Warn, "quota exceeds the maximum value"))
                .with("quota-maximum-size-bytes", MAX_BYTES)
                .with("quota-maximum-size", size(MAX_BYTES)),
        );
    }
    let text = match config.quota_backend_bytes {
        0 => "enabled backend quota with default value",
        _ => "enabled backend quota",
    };
    lines.push(sized(line(Level::Info, text)));
    lines
}

/// The bytes that a request counts against the quota, 0 if it needs no space.
pub fn request_cost(request: &Request, state: &State, defect: Planted) -> u64 {
    match request {
        Request::Put(put) => check::put_cost(put),
        Request::Txn(txn) if state.skips_quota(txn) => 0,
        Request::Txn(txn) if defect.is(Defect::QuotaBlocksReads) => check::txn_cost(txn).max(1),
        Request::Txn(txn) => check::txn_cost(txn),
        Request::LeaseGrant(_) => check::LEASE_GRANT_COST,
        // Each of these writes one key. The cost is an estimate that leaves out the lease ID at the
        // end of a contender's key, and the whole key of a proclamation.
        Request::Lock(lock) => check::version_cost(&lock.name, b""),
        Request::Campaign(campaign) => check::version_cost(&campaign.name, &campaign.value),
        Request::Proclaim(proclaim) if proclaim.leader.is_some() => {
            check::version_cost(b"", &proclaim.value)
        }
        // The quota refuses no other request. In particular, a client can still delete, compact,
        // defragment and disarm the alarm, which is how it recovers space.
        _ => 0,
    }
}

/// Whether `cost` more bytes fit. As in etcd, the database must stay strictly below the quota.
pub fn has_space(cost: u64, config: &Config, database: &DatabaseQueue) -> bool {
    let fits = |limit| database.size().total_bytes.saturating_add(cost) < limit;
    cost == 0 || config.planted.is(Defect::QuotaIgnored) || limit(config).is_none_or(fits)
}

/// The log line for an applied entry that exceeded the quota.
pub fn exceeded_line(config: &Config) -> LogLine {
    let bytes = limit(config).expect("only a quota that exists is exceeded");
    LogLine::warn("message exceeded backend quota; raising alarm")
        .with("quota-size-bytes", bytes)
        .with("quota-size", size(bytes))
        .with("error", "etcdserver: no space")
}

/// Raises a member's NOSPACE alarm. The waiter's client is refused once that has succeeded or
/// failed.
pub fn raise_alarm(member: MemberId, waiter: ProposalWaiter) -> Action {
    Action::alarm(member, pb::AlarmType::Nospace, waiter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_logs_its_quota() {
        let logged = |quota_backend_bytes| {
            let config = Config { quota_backend_bytes, ..Config::default() };
            let text = |line: LogLine| {
                let fields = line.fields.iter().map(|(name, value)| format!(" {name}={value}"));
                line.message.clone() + &fields.collect::<String>()
            };
            startup_lines(&config).into_iter().map(text).collect::<Vec<_>>()
        };
        assert_eq!(
            logged(0),
            ["enabled backend quota with default value quota-name=v3-applier \
              quota-size-bytes=2147483648 quota-size=2.1 GB"]
        );
        assert_eq!(
            logged(-1),
            ["disabled backend quota quota-name=v3-applier quota-size-bytes=-1"]
        );
        assert_eq!(
            logged(9_000_000_000),
            [
                "quota exceeds the maximum value quota-name=v3-applier \
                 quota-size-bytes=9000000000 quota-size=9.0 GB \
                 quota-maximum-size-bytes=8589934592 quota-maximum-size=8.6 GB",
                "enabled backend quota quota-name=v3-applier quota-size-bytes=9000000000 \
                 quota-size=9.0 GB",
            ]
        );
    }
}
