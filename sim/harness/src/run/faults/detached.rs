//! Operations issued as faults. Each has its own client and is not awaited. The runner's view of
//! the configuration is updated when the response arrives.
//!
//! Membership changes are requested only while the guarantees remain provable: no member is added
//! twice, failed members stay a minority, no earlier change has an unknown outcome, and no added
//! member is still joining.

use detsim_language::ast::{Operation, Request, Target};
use detsim_record::{Body, Call, MemberEntry, MemberIndex, Outcome, PerMember};

use crate::run::member::{Member, Role};
use crate::run::runner::{Runner, Stop};
use crate::run::script::calls::{LookupResult, lookup};

/// An operation under way.
#[derive(Clone, Debug)]
pub struct PendingRequest {
    operation: Operation,
    /// The member it was sent to.
    via: MemberIndex,
    /// The call in flight is the operation's preliminary lookup.
    is_question: bool,
}

impl Runner<'_> {
    /// Sends the operation if that is possible and safe now. Returns it with targets resolved.
    pub(super) fn request_detached(
        &mut self,
        operation: &Operation,
    ) -> Result<Option<Operation>, Stop> {
        self.note_joined();
        let Some(via) = self.someone_for(operation)? else { return Ok(None) };
        let mut concrete = operation.clone();
        if let Request::MoveLeader { to } = &operation.request {
            let Some(to) = self.now_is(to)? else { return Ok(None) };
            concrete.request = Request::MoveLeader { to: self.name_of(to) };
        }
        if !self.may_ask(&concrete.request)? {
            return Ok(None);
        }
        self.note_leaving(&concrete.request)?;
        concrete.via = Some(self.name_of(via));
        let lookup = lookup(&concrete.request);
        // The alarm list is the lookup for disarming all alarms.
        let is_question =
            lookup.is_some() || matches!(concrete.request, Request::AlarmDisarm(None));
        let call = match lookup {
            Some(lookup) => lookup,
            None => self.call_with_lookup(&concrete.request, &LookupResult::default())?,
        };
        let requested = PendingRequest { operation: concrete.clone(), via, is_question };
        self.send_apart(requested, call);
        Ok(Some(concrete))
    }

    fn send_apart(&mut self, requested: PendingRequest, call: Call) {
        let (via, timeout) = (requested.via, requested.operation.timeout);
        let (traffic, mut context) = self.traffic();
        let op = traffic.invoke_detached(via, call, timeout, &mut context);
        self.requested.insert(op, requested);
    }

    /// Handles the completion of a detached operation or its lookup.
    pub(in crate::run) fn answered(&mut self, requested: PendingRequest, outcome: &Outcome) {
        if !requested.is_question {
            self.note_configuration(requested.via, &requested.operation.request, outcome);
            self.note_added(requested.via, &requested.operation.request, outcome);
            let (word, text) = match outcome {
                Outcome::Ok(_) => ("succeeds", ""),
                Outcome::Fail(text) => ("fails: ", text.as_str()),
                Outcome::Unknown(text) => ("may have failed: ", text.as_str()),
            };
            let what = format!("{} {word}{text}", requested.operation);
            return self.nemesis_event(vec![requested.via], what);
        }
        let Outcome::Ok(reply) = outcome else { return };
        if let Body::Alarms(active) = &reply.body {
            for entry in active {
                let requested = PendingRequest { is_question: false, ..requested.clone() };
                self.send_apart(requested, Call::AlarmDisarm(*entry));
            }
            return;
        }
        if let Ok(call) =
            self.call_with_lookup(&requested.operation.request, &LookupResult::from(reply))
        {
            self.send_apart(PendingRequest { is_question: false, ..requested }, call);
        }
    }

    /// Marks added members as downed, so that healing starts them at the latest.
    fn note_added(&mut self, via: MemberIndex, request: &Request, outcome: &Outcome) {
        match (request, outcome) {
            (Request::MemberAdd { member, .. }, Outcome::Ok(_)) => {
                if let Ok(index) = self.index_of(member) {
                    self.members[index].is_downed = true;
                }
            }
            (Request::MemberList { serializable: false }, Outcome::Ok(reply)) => {
                if let Body::Members { members, .. } = &reply.body {
                    self.learn_members(via, members);
                }
            }
            _ => {}
        }
    }

    /// Updates the configuration of `via`'s cluster from a linearizable member list.
    pub(in crate::run) fn learn_members(&mut self, via: MemberIndex, listed: &[MemberEntry]) {
        let generation = self.members[via].generation;
        for index in self.members.indices() {
            if self.members[index].next_generation() != generation {
                continue;
            }
            let entry = listed.iter().find(|entry| self.is_entry_of(entry, index));
            let member = &mut self.members[index];
            match (entry, member.is_in_configuration()) {
                (Some(entry), is_in_configuration) => {
                    member.role = if entry.is_learner { Role::Learner } else { Role::Voter };
                    if !is_in_configuration {
                        member.has_new_identity = true;
                        member.is_downed = true;
                    }
                }
                (None, true) => member.role = Role::Removed,
                (None, false) => {}
            }
        }
        self.is_config_doubtful = false;
    }

    /// The member to send to: the named one, the leader for a transfer, or any ready member.
    fn someone_for(&mut self, operation: &Operation) -> Result<Option<MemberIndex>, Stop> {
        let via = match (&operation.via, &operation.request) {
            (Some(target), _) => self.now_is(target)?,
            (None, Request::MoveLeader { .. }) => self.leader(),
            (None, _) => Some(self.any_ready(None)),
        };
        let can = |member: &MemberIndex| self.is_awake(*member);
        Ok(via.filter(can))
    }

    /// Resolves a target to one member, without waiting for a leader.
    fn now_is(&mut self, target: &Target) -> Result<Option<MemberIndex>, Stop> {
        match target {
            Target::Leader => Ok(self.leader()),
            Target::Follower if self.leader().is_none() => Ok(None),
            target => Ok(self.indices_of(std::slice::from_ref(target))?.first().copied()),
        }
    }

    pub(super) fn name_of(&self, member: MemberIndex) -> Target {
        Target::Name(self.members[member].name.clone())
    }

    fn may_ask(&self, request: &Request) -> Result<bool, Stop> {
        let Some(member) = request.reconfigures() else { return Ok(true) };
        let index = self.index_of(member)?;
        let role = self.members[index].role;
        // A joining member's `initial-cluster` must stay accurate until it has joined.
        let is_busy =
            |(other, it): (MemberIndex, &Member)| other != index && it.is_joining && it.is_up;
        let is_free = !self.members.indexed().any(is_busy) && !self.is_changing();
        Ok(!self.is_config_doubtful
            && is_free
            && match request {
                Request::MemberAdd { learner, .. } => {
                    matches!(role, Role::Outside | Role::Removed) && (*learner || self.can_grow())
                }
                Request::MemberPromote { .. } => role == Role::Learner,
                _ => role == Role::Learner || role == Role::Voter && self.can_lose(index),
            })
    }

    /// Whether a detached membership change is in flight.
    pub(super) fn is_changing(&self) -> bool {
        self.requested
            .values()
            .any(|requested| requested.operation.request.reconfigures().is_some())
    }

    fn voters(&self) -> impl Iterator<Item = MemberIndex> {
        self.members.indices().filter(|member| self.members[*member].role == Role::Voter)
    }

    /// Whether the remaining voters would have a reliable quorum and only a failed minority.
    fn can_lose(&self, member: MemberIndex) -> bool {
        let stay = || self.voters().filter(|other| *other != member);
        let voters = stay().count();
        let healthy = stay().filter(|it| self.is_reliable(*it)).count();
        let lost = stay().filter(|it| self.members[*it].has_failed_permanently()).count();
        // In a cluster of two, the survivor needs the other until it sees the removal committed.
        voters > 1 && healthy > voters / 2 && lost * 2 < voters
    }

    /// Whether a quorum remains after adding a voter that has not joined yet. A voter that was
    /// added but never started cannot be counted on: a further addition invalidates its
    /// `initial-cluster`.
    fn can_grow(&self) -> bool {
        let voters = || self.voters().map(|member| &self.members[member]);
        let reliable = self.voters().filter(|it| self.is_reliable(*it)).count();
        let all_come_back = !voters().any(|it| it.has_failed_permanently() || it.has_new_identity);
        all_come_back || reliable * 2 > voters().count() + 1
    }
}
