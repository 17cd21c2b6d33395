//! What a record shows about the states that a member can have had during an operation.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Blob, Body, Call, Command, History, Imported, MemberIndex, Operation, RaftState, ServerProcess,
    Time,
};
use detsim_spec::outcomes::had_no_effect;

use crate::check::health::{Health, Needs};
use crate::check::safety::linearizability::Timeline;
use crate::check::safety::monitoring::possible_states;
use crate::check::stores::may_have_ttl;
use crate::check::support::floors::Floors;
use crate::check::support::progress::Progress;

/// The evidence about one cluster.
pub(in crate::check) struct Known<'a> {
    /// The history, including the writes that a restored cluster has inherited.
    pub(super) history: &'a History,
    pub(super) timeline: Option<&'a Timeline>,
    pub(super) log: Option<&'a Progress<'a>>,
    pub(super) floors: &'a Floors<'a>,
    pub(super) health: &'a Health<'a>,
    /// The requests that may have changed something other than a key's value or a lease, such as
    /// members, alarms and users.
    pub(super) changes: Vec<&'a Operation>,
    /// The grants and revocations that may have taken effect, by lease ID. Grants whose ID is not
    /// known are under 0.
    leases: BTreeMap<i64, Vec<&'a Operation>>,
    /// The first answered request for the member list.
    pub(super) first_list: Option<&'a Operation>,
    /// The IDs of all members that the run has had, if all are known.
    pub(super) identities: Option<BTreeSet<u64>>,
    /// Each time at which the highest term of any member rose, with the new term.
    terms: Vec<(Time, u64)>,
    /// The cluster IDs and member IDs in the raft states of each host.
    hosts: BTreeMap<MemberIndex, BTreeSet<(u64, u64)>>,
    /// Whether the cluster has had the same members for the whole run.
    pub(super) has_fixed_members: bool,
    /// The same, except that their URLs and roles may have changed.
    pub(super) has_fixed_identities: bool,
    /// For each lease ID, the keys that were ever attached to the lease.
    attached: OnceCell<BTreeMap<i64, BTreeSet<Blob>>>,
    /// The answered Status requests, in order.
    pub(super) statuses: Vec<&'a Operation>,
}

impl<'a> Known<'a> {
    pub fn of(
        history: &'a History,
        timeline: Option<&'a Timeline>,
        log: Option<&'a Progress<'a>>,
        floors: &'a Floors<'a>,
        health: &'a Health<'a>,
    ) -> Known<'a> {
        let mut changes = Vec::new();
        let mut leases = BTreeMap::<_, Vec<_>>::new();
        let mut first_list = None;
        let mut statuses = Vec::new();
        for operation in &history.operations {
            match (&operation.call, operation.body()) {
                // These requests change no member, alarm or user, and neither grant nor revoke.
                (
                    Call::Range(_)
                    | Call::Put(_)
                    | Call::Txn(_)
                    | Call::DeleteRange(_)
                    | Call::LeaseKeepAlive { .. },
                    _,
                ) => {}
                _ if had_no_effect(operation) => {}
                (_, Some(Body::LeaseGrant { id, .. }))
                | (Call::LeaseGrant { id, .. } | Call::LeaseRevoke { id }, _) => {
                    leases.entry(*id).or_default().push(operation)
                }
                (Call::Status, Some(_)) => statuses.push(operation),
                (Call::MemberList { .. }, Some(_)) => first_list = first_list.or(Some(operation)),
                (call, _) if call.is_read() => {}
                _ => changes.push(operation),
            }
        }
        let states = health.internals.iter().flat_map(|it| &it.raft);
        let mut hosts: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for state in states.clone() {
            hosts.entry(state.member).or_default().insert((state.cluster, state.identity));
        }
        let mut terms = Vec::from_iter(states.map(|it| (it.at, it.term)));
        // The states are in time order. Keep only those that raise the highest term so far.
        terms.dedup_by(|(_, next), (_, highest)| next <= highest);
        let has_fixed_identities = has_fixed_identities(history, &changes);
        let has_fixed_members =
            has_fixed_identities && !changes.iter().any(|it| it.call.is_membership_change());
        let identities = if has_fixed_members { identities(history) } else { None };
        Known {
            history,
            timeline,
            log,
            floors,
            health,
            changes,
            leases,
            first_list,
            identities,
            terms,
            hosts,
            has_fixed_members,
            has_fixed_identities,
            attached: OnceCell::new(),
            statuses,
        }
    }

    /// The raft states that the member can have acted on during the operation, newest first. Empty
    /// if raft states are not recorded.
    pub(super) fn raft_states(&self, operation: &Operation) -> Vec<&'a RaftState> {
        let began = self.history.facts().processes.serving(operation);
        let Some((internals, began)) = self.health.internals.zip(began) else { return Vec::new() };
        let mut all = possible_states(self.history, internals, began, operation);
        // Once a process has served a linearizable request, it can no longer act on its states from
        // before that request.
        let current_at = self.floors.before(operation).current_at.at;
        let later_states = all.partition_point(|it| current_at <= it.at);
        // The one state before those was in force when that request was sent.
        all.truncate(later_states + 1);
        all
    }

    /// Whether a member may have been unable to serve with a quorum at some time in `from..=to`.
    pub(super) fn is_excused(&self, member: MemberIndex, from: Time, to: Time) -> bool {
        self.health.excuse(member, Needs::Quorum, from, to).is_some()
    }

    /// The timeline, if no change up to the revision is a guess. Pass `i64::MAX` for the whole run.
    pub(super) fn timeline_up_to(&self, revision: i64) -> Option<&'a Timeline> {
        self.timeline.filter(|timeline| timeline.is_certain_at(revision))
    }

    /// A revision that the cluster had certainly reached by a time.
    pub(super) fn revision_by(&self, at: Time) -> i64 {
        match self.log {
            Some(log) => log.effect(log.committed(at)).revision,
            None => self.health.acknowledged.by(at),
        }
    }

    /// The keys that were ever attached to a lease.
    pub(super) fn keys_of(&self, id: i64) -> impl Iterator<Item = &Blob> {
        let all = self.attached.get_or_init(|| {
            let mut all = BTreeMap::<_, BTreeSet<_>>::new();
            for change in self.timeline.iter().flat_map(|it| it.model.changes()) {
                all.entry(change.kv.lease).or_default().insert(change.kv.key.clone());
            }
            all
        });
        all.get(&id).into_iter().flatten()
    }

    /// The names in `--initial-cluster`, if the membership never changed.
    pub(super) fn founders(&self) -> Option<BTreeSet<&'a str>> {
        if !self.has_fixed_members {
            return None;
        }
        let flag = self.history.processes.first()?.flag("initial-cluster")?;
        flag.split(',').map(|founder| founder.split_once('=').map(|(name, _)| name)).collect()
    }

    /// The highest term that had begun by a time, if that is recorded.
    pub(super) fn term_by(&self, at: Time) -> Option<u64> {
        let logged = self.log.and_then(|log| log.entry(log.written(at))).map(|it| it.term);
        let &(_, seen) = self.terms.iter().rfind(|(since, _)| *since <= at)?;
        Some(seen.max(logged.unwrap_or(0)))
    }

    /// Whether a request in `changes` that passes `test` may have taken effect by the end of the
    /// operation.
    pub(super) fn may_have_applied(
        &self,
        operation: &Operation,
        test: impl Fn(&Call) -> bool,
    ) -> bool {
        self.changes.iter().any(|it| test(&it.call) && !operation.precedes(it))
    }

    /// The grants and revocations of a lease that began before the end of an operation.
    pub(super) fn grants_and_revokes(
        &self,
        id: i64,
        operation: &Operation,
    ) -> impl Iterator<Item = &'a Operation> + Clone {
        self.leases.get(&id).into_iter().flatten().copied().filter(|it| !operation.precedes(it))
    }

    /// The TTLs in seconds with which a lease may have been granted by the end of an operation.
    pub(super) fn granted_ttls(&self, id: i64, operation: &Operation) -> impl Iterator<Item = i64> {
        let requests =
            self.grants_and_revokes(id, operation).chain(self.grants_and_revokes(0, operation));
        let asked = requests.filter_map(|it| match it.call {
            Call::LeaseGrant { ttl_s, .. } => Some(ttl_s),
            _ => None,
        });
        let restored = self.snapshots().flat_map(|it| &it.leases);
        asked.chain(restored.filter_map(move |&(lease, ttl_s)| (lease == id).then_some(ttl_s)))
    }

    /// Whether some process may report `ttl_s` as the granted TTL of the lease.
    pub(super) fn may_have_ttl(&self, id: i64, ttl_s: i64, operation: &Operation) -> bool {
        let least = self.history.settings.lease_ttl_min_s;
        self.granted_ttls(id, operation).any(|it| may_have_ttl(self.history, it.max(least), ttl_s))
    }

    /// The content of the snapshots that the run has restored.
    pub(super) fn snapshots(&self) -> impl Iterator<Item = &'a Imported> {
        // The log of a restored cluster begins with the snapshot's content.
        let imported = self.log.and_then(|log| match &log.entry(1)?.command {
            Command::Imported(it) => Some(&**it),
            _ => None,
        });
        self.history.restored.iter().filter_map(|it| it.content.as_ref()).chain(imported)
    }

    /// Whether a learner may have been added by the end of the operation.
    pub(super) fn may_have_learner(&self, operation: &Operation) -> bool {
        self.may_have_applied(operation, |call| {
            matches!(call, Call::MemberAdd { is_learner: true, .. })
        })
    }

    /// Whether the member that got a request may be one that was added as a learner.
    pub(super) fn may_be_learner(&self, operation: &Operation) -> bool {
        let identities = self.hosts.get(&operation.member);
        // An addition may be of this member, unless both IDs are known and differ.
        let may_be_own = |addition: &Operation| match addition.body().zip(identities) {
            Some((Body::Members { added: Some(id), .. }, identities)) => {
                identities.iter().any(|(_, member_id)| member_id == id)
            }
            _ => true,
        };
        self.changes.iter().any(|addition| {
            matches!(addition.call, Call::MemberAdd { is_learner: true, .. })
                && !operation.precedes(addition)
                && may_be_own(addition)
        })
    }

    /// Whether a server on a host has had this cluster ID and member ID, as far as that is
    /// recorded.
    pub(super) fn may_have_identity(&self, host: MemberIndex, identity: (u64, u64)) -> bool {
        self.hosts.get(&host).is_none_or(|all| all.contains(&identity))
    }

    /// Whether the flags of some server give a member this name. Any name is possible if the
    /// record lacks the `--name` of some server, or after a restore, whose flags are not recorded.
    pub(super) fn may_be_named(&self, name: &str) -> bool {
        let History { processes, restored, .. } = self.history;
        let gives = |process: &ServerProcess| {
            let founders = process.flag("initial-cluster").unwrap_or_default().split(',');
            process.flag("name").is_none_or(|own| own == name)
                || founders.filter_map(|it| it.split_once('=')).any(|(founder, _)| founder == name)
        };
        processes.is_empty() || !restored.is_empty() || processes.iter().any(gives)
    }
}

/// Whether no request, replaced data directory or flag can have changed the set of members.
fn has_fixed_identities(history: &History, changes: &[&Operation]) -> bool {
    let processes = &history.facts().processes;
    let clusters = history
        .processes
        .iter()
        .map(|it| (it.flag("initial-cluster"), it.flag("initial-cluster-token")));
    !changes.iter().any(|it| matches!(it.call, Call::MemberAdd { .. } | Call::MemberRemove { .. }))
        && processes.data_changes.is_empty()
        && processes.forced().next().is_none()
        && BTreeSet::from_iter(clusters).len() == 1
}

/// The member IDs of all servers, if each has answered.
fn identities(history: &History) -> Option<BTreeSet<u64>> {
    let identity = |process: &ServerProcess| {
        history
            .sent_to(process.member)
            .filter_map(|it| Some(it.reply()?.header.member_id))
            .find(|id| *id != 0)
    };
    history.processes.iter().map(identity).collect()
}
