//! Checks the replies about alarms, leases, versions and the owners of locks. Each reply must match
//! the state after some entry that its member can have applied last during the request. This
//! catches a member that fails to save such state, or to rebuild it from its database or a
//! snapshot.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use detsim_record::{
    Alarm, Blob, Body, Call, Command, Committed, ConcurrencyCall, DowngradeAction, KeyValue,
    Leadership, Operation, Outcome, Release, Reply, Rule,
};
use detsim_spec::errors::{
    CORRUPT, ELECTION_NO_LEADER, ELECTION_NOT_LEADER, SESSION_EXPIRED, bare,
};
use detsim_spec::model::{Model, Refusal};

use crate::check::report::Report;
use crate::check::support::concurrency::owner_at;
use crate::check::support::probes::Probe;
use crate::check::support::progress::Progress;
use crate::check::support::replay::Replay;
use crate::check::support::sorted;

const NOT_DOWNGRADING: &str = "etcdserver: no inflight downgrade job";
const DOWNGRADING: &str = "etcdserver: cluster has a downgrade job in progress";

/// The replicated state after an entry.
struct State<'a> {
    model: Model,
    replay: Replay<'a>,
    /// The IDs of the leases, in ascending order.
    leases: Vec<i64>,
    /// The entry that is applied next.
    next: Option<&'a Command>,
    /// The minor version of the cluster, and whether a downgrade is enabled. A restore makes them
    /// unknown, because what it keeps depends on the release.
    version: Option<u32>,
    is_downgrading: Option<bool>,
}

/// What a reply says about the state.
struct Claim<'a> {
    rule: Rule,
    /// The lowest index whose state the reply may show.
    from: u64,
    holds: Box<dyn Fn(&State<'_>) -> bool + 'a>,
}

/// Makes a claim. It is always `Some`, which is what the match arms of `Claims` must return.
fn claim<'a>(rule: Rule, from: u64, holds: impl Fn(&State<'_>) -> bool + 'a) -> Option<Claim<'a>> {
    Some(Claim { rule, from, holds: Box::new(holds) })
}

/// A claim that no state has satisfied yet.
struct Pending<'a> {
    claim: Claim<'a>,
    operation: &'a Operation,
    /// The last index whose state the response may show.
    last: u64,
}

/// Checks all claims in one pass over the log.
pub(super) fn check(log: &Progress<'_>, report: &mut Report) {
    let Progress { history, internals, .. } = *log;
    let claims = Claims { log, leaderships: history.facts().leaderships(&internals.raft) };
    // The claims whose first index the replay has not reached yet.
    let mut coming = Vec::new();
    for operation in &history.operations {
        let Some(claim) = claims.of(operation) else { continue };
        report.count(&[claim.rule], 1);
        coming.push(Pending { claim, operation, last: log.written(operation.completed) });
    }
    coming.sort_by_key(|it| Reverse(it.claim.from));
    if coming.is_empty() {
        return;
    }
    let model = Model::of(history);
    let mut state = State {
        leases: lease_ids(&model),
        model,
        replay: Replay::new(history, internals),
        next: None,
        version: None,
        is_downgrading: Some(false),
    };
    // Replay the log. A claim stays open from its first index until a state satisfies it, and is
    // reported if its last index passes first. A claim whose first index is beyond the known log
    // is never opened.
    let mut open = Vec::new();
    for index in 0.. {
        let next = log.entry(index + 1);
        state.next = next.map(|it| &it.command);
        while let Some(due) = coming.pop_if(|it| it.claim.from <= index) {
            open.push(due);
        }
        open.retain(|it| !(it.claim.holds)(&state));
        for Pending { claim: Claim { rule, from, .. }, operation, .. } in
            open.extract_if(.., |it| it.last <= index)
        {
            let text = format!(
                "the response to {operation} matches none of the states after the log entries \
                 {from} to {index}; after the last of these entries, {}",
                state.describe(rule, &operation.call)
            );
            report.find_in(rule, &[operation], text);
        }

        let Some(entry) = next else { return };
        if coming.is_empty() && open.is_empty() {
            return;
        }
        state.apply(entry);
    }
}

fn lease_ids(model: &Model) -> Vec<i64> {
    model.leases().map(|(id, _)| id).collect()
}

/// Turns responses into claims.
struct Claims<'a> {
    log: &'a Progress<'a>,
    leaderships: Vec<Leadership>,
}

impl<'a> Claims<'a> {
    /// `None` if the operation's outcome says nothing about the state that is checked here.
    fn of(&self, operation: &'a Operation) -> Option<Claim<'a>> {
        // Most operations make no claim, so this bound is computed only on demand.
        let local = || self.log.reached(operation.member, operation);
        match (&operation.call, operation.outcome.as_ref()?) {
            (Call::Http { .. }, _) => {
                let probe = Probe::of(operation)?;
                claim(Rule::WrongAlarms, local(), move |state| {
                    probe.fits(|alarm| state.replay.has_alarm(alarm))
                })
            }
            (Call::Range(_) | Call::Put(_) | Call::Txn(_), Outcome::Ok(_)) => None,
            (_, Outcome::Ok(reply)) => self.of_reply(operation, reply),
            (call, Outcome::Fail(text) | Outcome::Unknown(text)) => match (text.as_str(), call) {
                (CORRUPT, _) => {
                    claim(Rule::WrongAlarms, local(), |it| it.replay.has_alarm(Alarm::Corrupt))
                }
                (NOT_DOWNGRADING, _) => {
                    claim(Rule::FalseError, local(), |it| it.is_downgrading != Some(true))
                }
                (text, Call::Concurrency(call)) => {
                    self.of_service_error(operation, call, bare(text))
                }
                (DOWNGRADING, _) => {
                    claim(Rule::WrongStatus, local(), |it| it.is_downgrading != Some(false))
                }
                _ => None,
            },
        }
    }

    /// What an error of the `Lock` or the `Election` service says about the keys.
    fn of_service_error(
        &self,
        operation: &Operation,
        call: &'a ConcurrencyCall,
        text: &str,
    ) -> Option<Claim<'a>> {
        let rule = Rule::FalseError;
        let from = self.log.committed(operation.invoked);
        let Some(contender) = call.contender() else {
            return match text {
                ELECTION_NO_LEADER => claim(rule, from, |it| it.owner(call.name()).is_none()),
                _ => None,
            };
        };
        match call {
            _ if text == Refusal::LeaseNotFound.text() => {
                claim(rule, from, |it| it.model.lease(contender.lease).is_none())
            }
            &ConcurrencyCall::Proclaim { create_revision, .. } if text == ELECTION_NOT_LEADER => {
                claim(rule, from, move |state| {
                    state.create_revision(contender.key()) != Some(create_revision)
                })
            }
            // The call itself created the contender's key, so only a later deletion of that key
            // explains the error.
            _ if [ELECTION_NOT_LEADER, SESSION_EXPIRED].contains(&text) => {
                let since = self.log.effect(from).revision + 1;
                claim(rule, self.log.written(operation.completed), move |state| {
                    state
                        .model
                        .changes_between(since, i64::MAX)
                        .iter()
                        .any(|it| it.is_delete && it.kv.key == contender.key())
                })
            }
            _ => None,
        }
    }

    /// What a successful response says about the state.
    fn of_reply(&self, operation: &'a Operation, reply: &'a Reply) -> Option<Claim<'a>> {
        // A local response shows at least what its member had applied. A linearizable one shows at
        // least what was committed.
        let local = self.log.reached(operation.member, operation);
        let linearizable = self.log.committed(operation.invoked);
        match (&operation.call, &reply.body) {
            (call, Body::Alarms(listed)) => claim(Rule::WrongAlarms, linearizable, move |state| {
                let active = &state.replay.alarms;
                match call {
                    Call::AlarmRaise(alarm) => *listed == [*alarm] && active.contains(alarm),
                    // The reply lists the alarm if it was active, so it shows the state just
                    // before the request's own entry.
                    Call::AlarmDisarm(alarm) => {
                        matches!(state.next, Some(Command::Client(next)) if next == call)
                            && listed.iter().eq(active.iter().filter(|it| *it == alarm))
                    }
                    _ => {
                        listed.len() == active.len() && active.iter().all(|it| listed.contains(it))
                    }
                }
            }),
            (_, Body::LeaseLeases { ids }) => {
                let ids = sorted(ids);
                claim(Rule::WrongLeases, local, move |it| it.leases == *ids)
            }
            // A granted TTL of 0 means that the lease was not found, so there are no keys to check.
            (
                &Call::LeaseTimeToLive { id, keys: true },
                Body::LeaseTimeToLive { granted_ttl_s: 1.., keys, .. },
            ) => self.of_lease(operation, id, keys),
            (_, Body::Status { .. }) => {
                claim(Rule::WrongStatus, local, |it| it.model.revision() == reply.header.revision)
            }
            // Only a hash of the newest revision is checked. The hash of an earlier revision may
            // have been stored by a compaction, with an older compact revision.
            (Call::HashKv { revision: 0 }, &Body::HashKv { compact_revision, .. }) => {
                claim(Rule::WrongStatus, local, move |state| {
                    // A store that was never compacted has the compact revision -1, which counts
                    // as equal to 0.
                    state.model.compact_revision().max(0) == compact_revision.max(0)
                })
            }
            // The replay lacks the users and roles of data that existed before the run.
            (_, &Body::AuthStatus { is_enabled, revision })
                if self.log.history.preexisting() == 0 =>
            {
                claim(Rule::WrongStatus, linearizable, move |state| {
                    let access = &state.replay.access;
                    access.is_enabled() == is_enabled && access.revision() == revision
                })
            }
            (
                Call::Downgrade { action: DowngradeAction::Validate, .. },
                Body::Downgrade { version },
            ) => claim(Rule::WrongStatus, local, |state| {
                state.is_downgrading != Some(true)
                    && state.version.is_none_or(|it| Some(it) == Release::minor_of(version))
            }),
            (Call::Concurrency(call), body) => {
                let process = self.log.history.process_of(operation);
                let is_etcd = process.is_none_or(|process| process.release.is_some());
                claim(Rule::WrongOwner, linearizable, move |state| {
                    state.agrees_with(call, body, is_etcd)
                })
            }
            _ => None,
        }
    }

    /// The claim of a response that lists a lease's keys. Any member that believes it is the leader
    /// may serve it, even in the middle of applying an entry. So only the keys that did not change
    /// meanwhile must be right.
    fn of_lease(&self, operation: &Operation, id: i64, keys: &[Blob]) -> Option<Claim<'a>> {
        let last = self.log.written(operation.completed);
        // The server is not known, so assume the former or current leader that is furthest behind.
        let begun = self.leaderships.iter().filter(|it| it.from <= operation.completed);
        let leaders = BTreeSet::from_iter(begun.map(|it| it.member));
        let first = leaders.iter().map(|it| self.log.reached(*it, operation)).min()?.min(last);
        let since = self.log.effect(first).revision + 1;
        let listed: BTreeSet<Blob> = keys.iter().cloned().collect();
        claim(Rule::WrongLeases, last, move |State { model, .. }| {
            let attached = model.lease(id).map(|it| it.keys.clone()).unwrap_or_default();
            let changes = model.changes_between(since, i64::MAX);
            attached
                .symmetric_difference(&listed)
                .all(|key| changes.iter().any(|it| it.kv.key == *key))
        })
    }
}

impl State<'_> {
    /// Advances the state by one entry.
    fn apply(&mut self, entry: &Committed) {
        self.replay.apply(&mut self.model, entry);
        match entry.command {
            Command::Client(Call::LeaseGrant { id, .. } | Call::LeaseRevoke { id })
            | Command::LeaseExpired { id } => {
                match (self.leases.binary_search(&id), self.model.lease(id)) {
                    (Ok(at), None) => {
                        self.leases.remove(at);
                    }
                    (Err(at), Some(_)) => self.leases.insert(at, id),
                    _ => {}
                }
            }
            Command::Imported(_) => self.leases = lease_ids(&self.model),
            Command::ClusterVersion(minor) => self.version = Some(minor),
            Command::Downgrade(target) => self.is_downgrading = Some(target.is_some()),
            Command::Restored { .. } => {
                self.version = None;
                self.is_downgrading = None;
            }
            _ => {}
        }
    }

    /// The create revision of a key, if the key exists.
    fn create_revision(&self, key: Blob) -> Option<i64> {
        Some(self.model.get_at(&key, self.model.revision())?.create_revision)
    }

    /// The key that holds a lock, or leads in an election.
    fn owner(&self, name: &Blob) -> Option<KeyValue> {
        owner_at(&self.model, name, self.model.revision())
    }

    /// Whether the keys agree with a response of the `Lock` or the `Election` service. `is_etcd`
    /// is false only if the response is known to come from detcd.
    fn agrees_with(&self, call: &ConcurrencyCall, body: &Body, is_etcd: bool) -> bool {
        match (call, body) {
            // In etcd, a campaign does not notice if its own key is deleted while it waits.
            (_, Body::Acquired { create_revision: Some(own), .. }) if is_etcd => {
                self.model.revision() >= *own
                    && self.owner(call.name()).is_none_or(|it| it.create_revision >= *own)
            }
            (_, Body::Acquired { key, create_revision }) => {
                self.owner(call.name()).is_some_and(|owner| {
                    owner.key == *key
                        && create_revision.is_none_or(|own| own == owner.create_revision)
                })
            }
            (_, Body::Leader(kv)) => self.owner(call.name()).as_ref() == Some(kv),
            (ConcurrencyCall::Unlock(contender), _) => {
                self.create_revision(contender.key()).is_none()
            }
            (ConcurrencyCall::Resign { contender, create_revision }, _) => {
                self.create_revision(contender.key()) != Some(*create_revision)
            }
            _ => true,
        }
    }

    /// Describes the part of the state that a call is about.
    fn describe(&self, rule: Rule, call: &Call) -> String {
        let State { model, replay, .. } = self;
        let switch = |is_on| if is_on { "enabled" } else { "not enabled" };
        match call {
            _ if rule == Rule::WrongAlarms => {
                let each = replay
                    .alarms
                    .iter()
                    .map(|it| format!("{} of {:x}", it.alarm.name(), it.member));
                format!("the alarms are [{}]", Vec::from_iter(each).join(", "))
            }
            Call::LeaseLeases => {
                format!("the leases are {:?}", self.leases)
            }
            Call::LeaseTimeToLive { id, .. } => format!(
                "the lease has the keys {:?}",
                Vec::from_iter(model.lease(*id).iter().flat_map(|it| &it.keys))
            ),
            Call::Concurrency(call) => match self.owner(call.name()) {
                Some(owner) => format!("the oldest key is {:?}", owner.key),
                None => "there is no contender".to_owned(),
            },
            Call::Auth(_) => {
                format!(
                    "authentication is {} at auth revision {}",
                    switch(replay.access.is_enabled()),
                    replay.access.revision()
                )
            }
            Call::Downgrade { .. } => format!(
                "the cluster version is {} and a downgrade is {}",
                self.version.map_or("unknown".to_owned(), |minor| format!("3.{minor}")),
                switch(self.is_downgrading == Some(true))
            ),
            _ => format!(
                "the revision is {} and the compact revision {}",
                model.revision(),
                model.compact_revision()
            ),
        }
    }
}
