//! The space quota (contract-cluster.md, sections 8.2 and 8.3; contract-api.md, section 2.10).
//!
//! Every member compares its own size, and raises the alarm NOSPACE in its own name; the alarm is
//! replicated, and stays until somebody disarms it. The size is the database's as far as it is
//! known; else it is the store's `Footprint`. The comparison is made when a client asks and again
//! when the entry is applied. An entry that exceeds the quota only then has its effect all the
//! same, as members would differ otherwise; who asked is told that it has none.

use super::Server;
use super::apply::Answer;
use super::io::{Output, Outputs};
use super::server::ProposalWaiter;
use crate::api::{ApiError, Request, check};
use crate::config::Config;
use crate::config::quote::size;
use crate::id::{MemberId, RequestId};
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::state::Command;
use crate::storage::database::DatabaseSize;
use crate::time::Now;

const DEFAULT_BYTES: u64 = 2 * 1024 * 1024 * 1024;
const MAX_BYTES: u64 = 8 * 1024 * 1024 * 1024;

/// The quota in bytes, if there is one.
pub(super) fn limit(config: &Config) -> Option<u64> {
    match u64::try_from(config.quota_backend_bytes) {
        Err(_) => None,
        Ok(0) => Some(DEFAULT_BYTES),
        Ok(bytes) => Some(bytes),
    }
}

/// What a member says of its quota when it starts.
pub(super) fn lines(config: &Config) -> Vec<LogLine> {
    let line = |level, text| LogLine::new(level, text).with("quota-name", "v3-applier");
    let Some(bytes) = limit(config) else {
        let given = config.quota_backend_bytes.to_string();
        return vec![line(Level::Info, "disabled backend quota").with("quota-size-bytes", given)];
    };
    let sized = |line: LogLine| {
        line.with("quota-size-bytes", bytes.to_string()).with("quota-size", size(bytes))
    };
    let mut lines = Vec::new();
    if bytes > MAX_BYTES {
        lines.push(
            sized(line(Level::Warn, "quota exceeds the maximum value"))
                .with("quota-maximum-size-bytes", MAX_BYTES.to_string())
                .with("quota-maximum-size", size(MAX_BYTES)),
        );
    }
    lines.push(sized(line(
        Level::Info,
        match config.quota_backend_bytes {
            0 => "enabled backend quota with default value",
            _ => "enabled backend quota",
        },
    )));
    lines
}

/// What a request counts against the quota, 0 if it needs no space.
fn request_cost(request: &Request) -> u64 {
    match request {
        Request::Put(put) => check::put_cost(put),
        Request::Txn(txn) => check::txn_cost(txn),
        Request::LeaseGrant(_) => check::LEASE_GRANT_COST,
        Request::Lock(lock) => check::version_cost(&lock.name, b""),
        Request::Campaign(campaign) => check::version_cost(&campaign.name, &campaign.value),
        Request::Proclaim(proclaim) => check::version_cost(b"", &proclaim.value),
        _ => 0,
    }
}

impl Server {
    /// How large the database is, or is taken to be where there is none.
    pub(super) fn database_size(&self) -> DatabaseSize {
        self.persistence.size().unwrap_or_else(|| {
            let footprint = self.state.store.footprint();
            let (total_bytes, in_use_bytes) = (footprint.allocated(), footprint.in_use());
            DatabaseSize { total_bytes, in_use_bytes }
        })
    }

    /// Whether there is space for so much more.
    pub(super) fn has_space(&self, cost: u64) -> bool {
        let fits = |limit| self.database_size().total_bytes.saturating_add(cost) < limit;
        let is_planted = self.config.defect().is(Defect::QuotaIgnored);
        cost == 0 || is_planted || limit(&self.config).is_none_or(fits)
    }

    /// Refuses a client's request for which there is no space, after the alarm. Returns whether
    /// it did.
    pub(super) fn refuse_for_space(
        &mut self,
        id: RequestId,
        request: &Request,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        let is_overlooked = matches!(request, Request::Txn(txn) if self.state.overlooks(txn));
        let cost = match request {
            Request::Txn(txn) if self.config.defect().is(Defect::QuotaBlocksReads) => {
                check::txn_cost(txn).max(1)
            }
            request => request_cost(request),
        };
        let is_refused = !is_overlooked && !self.has_space(cost);
        if is_refused {
            self.raise_no_space(Some(id), now, out);
        }
        is_refused
    }

    /// Whether the result of an entry says that this member has exceeded its quota with it, which
    /// it has not told the others yet. Not while it applies what it had applied before it was
    /// restarted: the alarm may have been disarmed since.
    pub(super) fn has_just_exceeded(&self, answer: &Answer, index: u64) -> bool {
        matches!(answer, Err(ApiError::NoSpace))
            && !self.state.alarms.is_active(pb::AlarmType::Nospace)
            && !self.applied.is_replayed(index)
    }

    /// Raises the alarm after an entry was applied; who waits for the entry waits for the alarm.
    pub(super) fn quota_exceeded(
        &mut self,
        waiter: Option<ProposalWaiter>,
        now: Now,
        out: &mut Outputs,
    ) {
        let bytes = limit(&self.config).unwrap_or_default();
        out.push(Output::LogLine(
            LogLine::new(Level::Warn, "message exceeded backend quota; raising alarm")
                .with("quota-size-bytes", bytes.to_string())
                .with("quota-size", size(bytes))
                .with("error", "etcdserver: no space"),
        ));
        let client = match waiter {
            Some(ProposalWaiter::Client(id)) => Some(id),
            Some(other) => {
                self.fail(other, ApiError::NoSpace, now, out);
                None
            }
            None => None,
        };
        self.raise_no_space(client, now, out);
    }

    fn raise_no_space(&mut self, client: Option<RequestId>, now: Now, out: &mut Outputs) {
        let (id, waiter) = (self.id(), ProposalWaiter::NoSpace(client));
        self.raise_alarm(id, pb::AlarmType::Nospace, waiter, now, out);
    }

    /// Raises an alarm of a member, through the log.
    pub(super) fn raise_alarm(
        &mut self,
        member: MemberId,
        alarm: pb::AlarmType,
        waiter: ProposalWaiter,
        now: Now,
        out: &mut Outputs,
    ) {
        let command = Command::Alarm(pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate as i32,
            member_id: member.0,
            alarm: alarm as i32,
        });
        self.submit(command, waiter, now, out);
    }

    /// The alarm is raised, or could not be: who asked is refused either way.
    pub(super) fn no_space(&mut self, client: Option<RequestId>, out: &mut Outputs) {
        if let Some(id) = client {
            self.reply(id, Err(ApiError::NoSpace), out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_says_which_quota_it_has() {
        let told = |quota_backend_bytes| {
            let config = Config { quota_backend_bytes, ..Config::default() };
            let text = |line: LogLine| {
                let fields = line.fields.iter().map(|(name, value)| format!(" {name}={value}"));
                line.message.clone() + &fields.collect::<String>()
            };
            lines(&config).into_iter().map(text).collect::<Vec<_>>()
        };
        assert_eq!(
            told(0),
            ["enabled backend quota with default value quota-name=v3-applier \
              quota-size-bytes=2147483648 quota-size=2.1 GB"]
        );
        assert_eq!(told(-1), ["disabled backend quota quota-name=v3-applier quota-size-bytes=-1"]);
        assert_eq!(
            told(9_000_000_000),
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
