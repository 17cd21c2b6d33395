//! The space quota (contract-cluster.md, sections 8.2 and 8.3; contract-api.md, section 2.10).
//!
//! Every member checks its own size, and raises the NOSPACE alarm with its own ID; the alarm is
//! replicated, and stays until it is disarmed. The size is the database's if known, otherwise the
//! store's `Footprint`. It is checked when a request arrives and again when its entry is applied.
//! An entry that fails only the second check still takes effect, because members would otherwise
//! diverge, but its client gets an error.

use crate::api::{ApiError, Request, check};
use crate::config::Config;
use crate::config::quote::size;
use crate::id::{MemberId, RequestId};
use crate::member::Server;
use crate::member::apply::Answer;
use crate::member::io::{Output, Outputs};
use crate::member::server::ProposalWaiter;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::state::Command;
use crate::storage::database::DatabaseSize;
use crate::time::Now;

const DEFAULT_BYTES: u64 = 2 * 1024 * 1024 * 1024;
const MAX_BYTES: u64 = 8 * 1024 * 1024 * 1024;

/// The quota in bytes, if there is one.
pub(in crate::member) fn limit(config: &Config) -> Option<u64> {
    match u64::try_from(config.quota_backend_bytes) {
        Err(_) => None,
        Ok(0) => Some(DEFAULT_BYTES),
        Ok(bytes) => Some(bytes),
    }
}

/// The lines that a member logs about its quota at startup.
pub(in crate::member) fn lines(config: &Config) -> Vec<LogLine> {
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
    /// The database's size, or an estimate if there is no database.
    pub(in crate::member) fn database_size(&self) -> DatabaseSize {
        self.persistence.size().unwrap_or_else(|| {
            let footprint = self.state.store.footprint();
            let (total_bytes, in_use_bytes) = (footprint.allocated(), footprint.in_use());
            DatabaseSize { total_bytes, in_use_bytes }
        })
    }

    /// Whether `cost` more bytes fit within the quota.
    pub(in crate::member) fn has_space(&self, cost: u64) -> bool {
        let fits = |limit| self.database_size().total_bytes.saturating_add(cost) < limit;
        let is_planted = self.config.defect().is(Defect::QuotaIgnored);
        cost == 0 || is_planted || limit(&self.config).is_none_or(fits)
    }

    /// If a request exceeds the quota, raises the alarm and then refuses it. Returns whether it
    /// did.
    pub(super) fn refuse_for_space(
        &mut self,
        id: RequestId,
        request: &Request,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        let is_overlooked = matches!(request, Request::Txn(txn) if self.state.skips_quota(txn));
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

    /// Whether an entry exceeded this member's quota and the alarm is not raised yet. False during
    /// replay after a restart, because the alarm may have been disarmed since.
    pub(in crate::member) fn has_just_exceeded(&self, answer: &Answer, index: u64) -> bool {
        matches!(answer, Err(ApiError::NoSpace))
            && !self.state.alarms.is_active(pb::AlarmType::Nospace)
            && !self.applied.is_replayed(index)
    }

    /// Raises the alarm after an entry was applied. The entry's client waits for the alarm.
    pub(in crate::member) fn quota_exceeded(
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

    /// Proposes an alarm for a member.
    pub(in crate::member) fn raise_alarm(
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

    /// Refuses the client once the alarm proposal has succeeded or failed.
    pub(in crate::member) fn no_space(&mut self, client: Option<RequestId>, out: &mut Outputs) {
        if let Some(id) = client {
            self.reply(id, Err(ApiError::NoSpace), out);
        }
    }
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
            lines(&config).into_iter().map(text).collect::<Vec<_>>()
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
