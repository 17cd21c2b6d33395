//! The lifetime of one lease according to the history: its certain and possible renewals, its
//! possible revokes, and the replies that show it alive or gone.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_record::{Body, Call, History, OpId, Operation, Outcome, Time};
use detsim_spec::deadlines::IN_FLIGHT;
use detsim_spec::errors::REFUSED;
use detsim_spec::model::Refusal;
use detsim_spec::outcomes::{Completion, completion};
use detsim_spec::requests::{Step, leases_of, taken};

use super::is_refused;
use crate::check::health::{Health, Needs};

/// A reply that shows that a lease exists.
#[derive(Clone, Copy)]
pub(super) struct Sighting<'a> {
    pub operation: &'a Operation,
    /// What the operation did, as the rest of a sentence that begins with it.
    pub what: &'static str,
}

/// A reply that shows that a lease is gone.
#[derive(Clone, Copy)]
pub(super) struct End<'a> {
    pub operation: &'a Operation,
    pub what: &'static str,
    /// Whether the end is final. An expiry on the leader's clock alone can be undone by a leader
    /// change.
    pub is_definite: bool,
}

/// One lease, from its acknowledged grant until its ID may have been granted again.
pub(super) struct Lifetime<'a> {
    pub id: i64,
    pub ttl: Duration,
    pub grant: &'a Operation,
    /// The grant, and the renewals that were acknowledged.
    pub renewals: Vec<&'a Operation>,
    /// The unacknowledged renewals of this ID in the whole run, which may have taken effect.
    pub doubtful: Vec<&'a Operation>,
    /// The revocations that may have ended this lease, and not an earlier lease with the same ID.
    pub revokes: Vec<&'a Operation>,
    /// The earliest time at which the ID may have been granted again.
    pub until: Time,
    pub ends: Vec<End<'a>>,
    pub sightings: Vec<Sighting<'a>>,
    /// The TTLs in seconds with which the id was granted before.
    pub earlier_ttls_s: Vec<i64>,
}

impl<'a> Lifetime<'a> {
    /// The grant and the renewals that were acknowledged by a time.
    pub fn renewals_by(&self, by: Time) -> impl DoubleEndedIterator<Item = &'a Operation> {
        self.renewals.iter().copied().filter(move |renewal| renewal.completed <= by)
    }

    /// The latest time at which the lease can have been granted or renewed. Only the requests that
    /// were invoked by the time `by` count, and `except` does not.
    ///
    /// The result may be later than `by`, because a member keeps trying a renewal after its client
    /// has given up, and resumes it after a fault. It is `Time::NEVER` if no request counts, so
    /// that no deadline follows from it.
    pub fn last_renewal(&self, by: Time, except: OpId, health: &Health<'_>) -> Time {
        let is_earlier = |op: &Operation| op.invoked <= by && op.id != except;
        let sure = self.renewals.iter().filter(|it| is_earlier(it)).map(|op| op.completed);
        let timeout = health.bounds.request_timeout();
        let doubtful = self.doubtful.iter().filter(|it| is_earlier(it));
        let doubtful = doubtful.map(|op| {
            // The member gives up once it has been healthy for a whole request timeout. If its
            // process ends first, a renewal that it has forwarded may still be on its way to the
            // leader, and may then wait there for another request timeout.
            let ended =
                health.history.facts().processes.ends(op.member).find(|at| op.completed <= *at);
            let given_up = health.healthy_for(op.member, Needs::Quorum, op.completed, timeout);
            ended.map_or(given_up, |at| given_up.min(at.after(IN_FLIGHT + timeout)))
        });
        sure.chain(doubtful).max().unwrap_or(Time::NEVER)
    }
}

/// Every lifetime that begins with an acknowledged grant, unless an earlier grant of the same ID
/// has an unknown outcome.
pub(super) fn lifetimes(history: &History) -> Vec<Lifetime<'_>> {
    let grants = grants(history);
    let mut by_id = evidence_by_lease(history);
    let mut lifetimes = Vec::new();
    for (id, granted) in &grants {
        let evidence = by_id.remove(id).unwrap_or_default();
        let mut ttls_s = Vec::new();
        for (index, operation) in granted.iter().enumerate() {
            // A grant of unknown outcome may take effect at any later time.
            let Some((_, ttl_s)) = granted_lease(operation) else { break };
            let next = granted.get(index + 1).copied();
            let ttl = Duration::from_secs(ttl_s.max(0) as u64);
            lifetimes.push(lifetime(*id, ttl, operation, next, ttls_s.clone(), &evidence));
            ttls_s.push(ttl_s);
        }
    }
    lifetimes
}

/// Grants that were acknowledged or may have taken effect, by lease id, in invocation order.
fn grants(history: &History) -> BTreeMap<i64, Vec<&Operation>> {
    let mut grants: BTreeMap<i64, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        let Call::LeaseGrant { id, .. } = operation.call else { continue };
        let id = match (granted_lease(operation), completion(operation)) {
            (Some((granted, _)), _) => granted,
            // With the ID 0 the member chooses one, which only its response shows.
            (None, Completion::Unknown) if id != 0 => id,
            _ => continue,
        };
        grants.entry(id).or_default().push(operation);
    }
    for granted in grants.values_mut() {
        granted.sort_by_key(|it| it.invocation());
    }
    grants
}

/// The ID and the TTL in seconds of the lease, if the operation is an acknowledged grant.
fn granted_lease(operation: &Operation) -> Option<(i64, i64)> {
    let Body::LeaseGrant { id, ttl_s } = operation.reply()?.body else { return None };
    Some((id, ttl_s))
}

/// The evidence about one lease id.
#[derive(Default)]
struct LeaseEvidence<'a> {
    renewals: Vec<&'a Operation>,
    doubtful: Vec<&'a Operation>,
    revokes: Vec<&'a Operation>,
    ends: Vec<End<'a>>,
    sightings: Vec<Sighting<'a>>,
}

/// Selects the evidence about an ID that belongs to the lease of `grant`. `next` is the next grant
/// of that ID.
fn lifetime<'a>(
    id: i64,
    ttl: Duration,
    grant: &'a Operation,
    next: Option<&'a Operation>,
    earlier_ttls_s: Vec<i64>,
    evidence: &LeaseEvidence<'a>,
) -> Lifetime<'a> {
    let until = next.map_or(Time::NEVER, |next| next.invoked);
    let is_within = |op: &Operation| op.invoked >= grant.completed && op.completed <= until;
    // A revocation that was answered before the grant has ended an earlier lease.
    let is_spent = |revoke: &Operation| revoke.has_succeeded() && revoke.precedes(grant);
    let mut renewals = vec![grant];
    renewals.extend(evidence.renewals.iter().copied().filter(|op| is_within(op)));
    let mut ends: Vec<End<'a>> =
        evidence.ends.iter().copied().filter(|end| is_within(end.operation)).collect();
    if let Some(again) =
        next.filter(|next| granted_lease(next).is_some() && next.invoked >= grant.completed)
    {
        ends.push(End { operation: again, what: "granted the same ID again", is_definite: true });
    }
    Lifetime {
        id,
        ttl,
        grant,
        renewals,
        doubtful: evidence.doubtful.clone(),
        revokes: evidence.revokes.iter().copied().filter(|op| !is_spent(op)).collect(),
        until,
        ends,
        sightings: evidence
            .sightings
            .iter()
            .copied()
            .filter(|sighting| is_within(sighting.operation))
            .collect(),
        earlier_ttls_s,
    }
}

fn evidence_by_lease(history: &History) -> BTreeMap<i64, LeaseEvidence<'_>> {
    let mut evidence: BTreeMap<i64, LeaseEvidence<'_>> = BTreeMap::new();
    for operation in &history.operations {
        match operation.call {
            Call::LeaseKeepAlive { id } => note_renewal(operation, evidence.entry(id).or_default()),
            Call::LeaseTimeToLive { id, .. } => {
                note_time_to_live(operation, evidence.entry(id).or_default())
            }
            Call::LeaseRevoke { id } => note_revoke(operation, evidence.entry(id).or_default()),
            Call::LeaseGrant { id, .. } if is_refused(operation, Refusal::LeaseExists) => {
                let what = "was refused because the lease exists";
                evidence.entry(id).or_default().sightings.push(Sighting { operation, what });
            }
            _ => {}
        }
        note_missing(operation, &mut evidence);
    }
    for operation in history.operations.iter().filter(|it| it.call.is_linearizable()) {
        note_attached_keys(operation, &mut evidence);
    }
    evidence
}

fn note_renewal<'a>(operation: &'a Operation, evidence: &mut LeaseEvidence<'a>) {
    match &operation.outcome {
        Some(Outcome::Ok(reply)) => match reply.body {
            Body::LeaseKeepAlive { ttl_s: 0, .. } => evidence.ends.push(End {
                operation,
                what: "found no lease to renew",
                is_definite: true,
            }),
            _ => {
                evidence.renewals.push(operation);
                evidence.sightings.push(Sighting { operation, what: "renewed the lease" });
            }
        },
        // The request never reached a member.
        Some(Outcome::Fail(text)) if text == REFUSED => {}
        _ => evidence.doubtful.push(operation),
    }
}

fn note_time_to_live<'a>(operation: &'a Operation, evidence: &mut LeaseEvidence<'a>) {
    let Some(body) = operation.body() else { return };
    match body {
        Body::LeaseTimeToLive { ttl_s: ..0, .. } => evidence.ends.push(End {
            operation,
            what: "says that the lease is gone",
            is_definite: false,
        }),
        _ => evidence.sightings.push(Sighting { operation, what: "reports a TTL for the lease" }),
    }
}

fn note_revoke<'a>(operation: &'a Operation, evidence: &mut LeaseEvidence<'a>) {
    match completion(operation) {
        Completion::Refused(Refusal::LeaseNotFound) => {
            let what = "found no lease to revoke";
            evidence.ends.push(End { operation, what, is_definite: true });
        }
        Completion::Answered(_) => {
            evidence.revokes.push(operation);
            evidence.ends.push(End { operation, what: "revoked the lease", is_definite: true });
        }
        Completion::Unknown => evidence.revokes.push(operation),
        Completion::Refused(_) | Completion::Failed => {}
    }
}

/// Records the end of a lease if a write that names only that lease failed with `LeaseNotFound`.
fn note_missing<'a>(operation: &'a Operation, evidence: &mut BTreeMap<i64, LeaseEvidence<'a>>) {
    if !is_refused(operation, Refusal::LeaseNotFound) {
        return;
    }
    if let [id] = Vec::from_iter(leases_of(&operation.call))[..] {
        let what = "was refused because the lease is gone";
        evidence.entry(id).or_default().ends.push(End { operation, what, is_definite: true });
    }
}

/// Records the leases that a linearizable answer shows to be alive: those to which it has attached
/// a key, and those of the current keys that it has read.
fn note_attached_keys<'a>(
    operation: &'a Operation,
    evidence: &mut BTreeMap<i64, LeaseEvidence<'a>>,
) {
    let mut note = |id, what| {
        // A key without a lease has the ID 0.
        if id != 0 {
            evidence.entry(id).or_default().sightings.push(Sighting { operation, what });
        }
    };
    for step in taken(operation).steps {
        match step {
            Step::Put { put, .. } => note(put.lease, "attached a key to the lease"),
            Step::Range { range, reply } if range.revision == 0 => {
                for kv in &reply.kvs {
                    note(kv.lease, "shows a key attached to the lease");
                }
            }
            _ => {}
        }
    }
}
