//! Operations that a fault asks for: one client each, for whose answer nobody waits. What they make
//! of the configuration is kept in mind when it comes.
//!
//! A change of the configuration is asked for only where what is promised stays provable: nobody is
//! added twice, what was lost stays a minority, and nothing is asked while the outcome of an
//! earlier change is unknown, or a member that was added is still joining.

use detsim_reports::record::{Body, Call, MemberEntry, Outcome};

use super::calls::{Known, question};
use super::member::{Member, Role};
use super::runner::{Runner, Stop};
use crate::language::ast::{Operation, Request, Target};

/// An operation under way.
#[derive(Clone, Debug)]
pub struct Asked {
    operation: Operation,
    /// Whom it is asked.
    via: usize,
    /// What is asked first is what the operation needs to know.
    is_question: bool,
}

impl Runner<'_> {
    /// Asks, if it can and may be asked now. Tells the operation with everybody named.
    pub(super) fn request_detached(
        &mut self,
        operation: &Operation,
    ) -> Result<Option<Operation>, Stop> {
        if let Request::Save { .. } = &operation.request {
            self.world.can_save()?;
        }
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
        let question = question(&concrete.request);
        // A list of alarms tells which to disarm.
        let is_question =
            question.is_some() || matches!(concrete.request, Request::AlarmDisarm(None));
        let call = match question {
            Some(question) => question,
            None => self.call_knowing(&concrete.request, &Known::default())?,
        };
        let asked = Asked { operation: concrete.clone(), via, is_question };
        self.send_apart(asked, call);
        Ok(Some(concrete))
    }

    fn send_apart(&mut self, asked: Asked, call: Call) {
        let (via, timeout) = (asked.via, asked.operation.timeout);
        let (traffic, mut way) = self.traffic();
        let op = traffic.invoke_detached(via, call, timeout, &mut way);
        self.asked.insert(op, asked);
    }

    /// An operation that a fault asked for has ended.
    pub(super) fn answered(&mut self, asked: Asked, outcome: &Outcome) {
        if !asked.is_question {
            self.note_configuration(asked.via, &asked.operation.request, outcome);
            self.note_added(asked.via, &asked.operation.request, outcome);
            let (word, text) = match outcome {
                Outcome::Ok(_) => ("succeeds", ""),
                Outcome::Fail(text) => ("fails: ", text.as_str()),
                Outcome::Unknown(text) => ("may have failed: ", text.as_str()),
            };
            let what = format!("{} {word}{text}", asked.operation);
            return self.incident(vec![asked.via], what);
        }
        let Outcome::Ok(reply) = outcome else { return };
        if let Body::Alarms(active) = &reply.body {
            for entry in active {
                let asked = Asked { is_question: false, ..asked.clone() };
                self.send_apart(asked, Call::AlarmDisarm(*entry));
            }
            return;
        }
        if let Ok(call) = self.call_knowing(&asked.operation.request, &Known::from(reply)) {
            self.send_apart(Asked { is_question: false, ..asked }, call);
        }
    }

    /// A member that was added comes with the end of the fault at the latest.
    fn note_added(&mut self, via: usize, request: &Request, outcome: &Outcome) {
        match (request, outcome) {
            (Request::MemberAdd { member, .. }, Outcome::Ok(_)) => {
                if let Ok(place) = self.place(member) {
                    self.members[place].is_downed = true;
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

    /// The configuration of a member's cluster is what its linearizable member list says.
    pub(super) fn learn_members(&mut self, via: usize, listed: &[MemberEntry]) {
        let era = self.members[via].era;
        for place in 0..self.members.len() {
            if self.members[place].next_era() != era {
                continue;
            }
            let entry = listed.iter().find(|entry| self.is_entry_of(entry, place));
            let member = &mut self.members[place];
            match (entry, member.is_inside()) {
                (Some(entry), is_inside) => {
                    member.role = if entry.is_learner { Role::Learner } else { Role::Voter };
                    if !is_inside {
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

    /// Whom to ask: who is named, or who leads, or who serves.
    fn someone_for(&mut self, operation: &Operation) -> Result<Option<usize>, Stop> {
        let via = match (&operation.via, &operation.request) {
            (Some(target), _) => self.now_is(target)?,
            (None, Request::MoveLeader { .. }) => self.leader(),
            (None, _) => Some(self.any_ready()),
        };
        let can = |place: &usize| self.is_awake(*place);
        Ok(via.filter(can))
    }

    /// The one member that a target means, without waiting for a leader.
    fn now_is(&mut self, target: &Target) -> Result<Option<usize>, Stop> {
        match target {
            Target::Leader => Ok(self.leader()),
            Target::Follower if self.leader().is_none() => Ok(None),
            target => self.one(target).map(Some),
        }
    }

    pub(super) fn name_of(&self, place: usize) -> Target {
        Target::Name(self.members[place].name.clone())
    }

    fn may_ask(&self, request: &Request) -> Result<bool, Stop> {
        let Some(member) = request.reconfigures() else { return Ok(true) };
        let place = self.place(member)?;
        let role = self.members[place].role;
        // The list that a member joins with must stay true until it has joined.
        let is_busy = |(other, it): (usize, &Member)| other != place && it.is_joining && it.is_up;
        let is_free = !self.members.iter().enumerate().any(is_busy) && !self.is_changing();
        Ok(!self.is_config_doubtful
            && is_free
            && match request {
                Request::MemberAdd { learner, .. } => {
                    matches!(role, Role::Outside | Role::Removed) && (*learner || self.can_grow())
                }
                Request::MemberPromote { .. } => role == Role::Learner,
                _ => role == Role::Learner || role == Role::Voter && self.can_lose(place),
            })
    }

    /// Whether a fault has asked for a change of the configuration that has no answer yet.
    pub(super) fn is_changing(&self) -> bool {
        self.asked.values().any(|asked| asked.operation.request.reconfigures().is_some())
    }

    fn voters(&self) -> impl Iterator<Item = usize> {
        (0..self.members.len()).filter(|place| self.members[*place].role == Role::Voter)
    }

    /// Whether those who stay are a quorum of themselves, and what was lost a minority.
    fn can_lose(&self, place: usize) -> bool {
        let stay = || self.voters().filter(|other| *other != place);
        let voters = stay().count();
        let healthy = stay().filter(|it| self.is_reliable(*it)).count();
        let lost = stay().filter(|it| self.members[*it].is_lost()).count();
        // One of two cannot do without the other until it knows that the removal is committed.
        voters > 1 && healthy > voters / 2 && lost * 2 < voters
    }

    /// Whether a quorum is left with one more voter that has not joined yet. One that was added and
    /// has never run cannot be waited for: with another behind it, the list that it is to join with
    /// is no longer true.
    fn can_grow(&self) -> bool {
        let voters = || self.voters().map(|place| &self.members[place]);
        let reliable = self.voters().filter(|it| self.is_reliable(*it)).count();
        let all_come_back = !voters().any(|it| it.is_lost() || it.has_new_identity);
        all_come_back || reliable * 2 > voters().count() + 1
    }
}
