//! Tracks the Raft configuration from the responses to membership changes, and decides which
//! changes a nemesis may request.
//!
//! A change is safe if etcd's guarantees remain provable after it: no member is added twice, failed
//! members stay a minority, no earlier change has an unknown outcome, and no member is joining.

use detsim_language::ast::Request;
use detsim_record::{Body, MemberEntry, MemberIndex, Outcome, PerMember, Time};
use detsim_world::World;

use super::Cluster;
use super::launch::{advertised_peer_urls, expand};
use super::member::{Member, Restart, Role};
use crate::stop::Stop;

/// The error for promoting a voter. An `Outcome` has only the text of an error.
const NOT_LEARNER: &str = "etcdserver: can only promote a learner member";

impl Cluster {
    /// Whether the roles that the runner has tracked may differ from the real Raft configuration.
    pub fn is_config_uncertain(&self) -> bool {
        self.has_other_bootstrap || self.has_unresolved_change
    }

    /// A member's peer URLs: the `given` ones of a statement, or else those that the member
    /// advertises.
    pub fn urls(&self, world: &dyn World, member: MemberIndex, given: Option<&str>) -> Vec<String> {
        let text = match given {
            Some(text) => expand(world, &self.members, text),
            None => advertised_peer_urls(world, &self.members, member),
        };
        text.split(',').map(str::to_owned).collect()
    }

    /// Whether an entry of a member list stands for this host's member. They are matched by member
    /// ID if that is known, and otherwise by peer URL or name.
    pub fn is_entry_of(&self, world: &dyn World, entry: &MemberEntry, index: MemberIndex) -> bool {
        let has_id = |member: &Member| member.membership.identity == Some(entry.id);
        if let Some(owner) = self.members.index_where(has_id) {
            return owner == index;
        }
        let is_listed =
            self.urls(world, index, None).iter().any(|url| entry.peer_urls.contains(url));
        // A sidecar shares its member's address, so it would match by URL too.
        !self[index].is_app() && (is_listed || entry.name == self[index].name)
    }

    /// Records that a member's removal was requested. This cannot wait for the response, because
    /// the member may exit first. Fails if the request names an unknown member.
    pub fn note_leaving(&mut self, request: &Request) -> Result<(), Stop> {
        if let Request::MemberRemove { member } = request {
            let index = self.index_of(member)?;
            self[index].membership.is_leaving = true;
        }
        Ok(())
    }

    /// Updates the tracked configuration from the outcome of a membership change.
    pub fn note_configuration(
        &mut self,
        now: Time,
        via: MemberIndex,
        request: &Request,
        outcome: &Outcome,
    ) {
        let (name, role) = match request {
            Request::MemberAdd { member, learner: true, .. } => (member, Role::Learner),
            Request::MemberAdd { member, .. } | Request::MemberPromote { member } => {
                (member, Role::Voter)
            }
            Request::MemberRemove { member } => (member, Role::Removed),
            _ => return,
        };
        self.reconfigured = now;
        match outcome {
            Outcome::Ok(reply) => {
                let index = self.index_of(name).expect("a request is sent only for a known member");
                let added_to = self[via].membership.generation;
                let member = &mut self[index];
                let was_listed = member.is_in_configuration();
                member.membership.role = role;
                if let (Request::MemberAdd { .. }, Body::Members { added, .. }) =
                    (request, &reply.body)
                {
                    // A member list may have shown this addition before its response arrived. The
                    // member may then run already, and must not be wiped as if it were new again.
                    if !was_listed || member.membership.identity != *added {
                        member.note_added();
                    }
                    member.membership.identity = *added;
                    member.membership.added_to = added_to;
                }
            }
            Outcome::Unknown(_) => self.has_unresolved_change = true,
            // A follower retries a promotion internally, so this refusal may mean that an earlier
            // attempt has succeeded.
            Outcome::Fail(text) if text == NOT_LEARNER => {
                let is_learner = |index: MemberIndex| self[index].membership.role == Role::Learner;
                self.has_unresolved_change |= self.index_of(name).is_ok_and(is_learner);
            }
            Outcome::Fail(_) => {}
        }
    }

    /// Updates the configuration of `via`'s cluster from a linearizable member list.
    pub fn learn_members(&mut self, world: &dyn World, via: MemberIndex, listed: &[MemberEntry]) {
        let generation = self[via].membership.generation;
        for index in self.members.indices() {
            if self[index].next_generation() != generation {
                continue;
            }
            let entry = listed.iter().find(|entry| self.is_entry_of(world, entry, index));
            let member = &mut self[index];
            let before = member.membership.role;
            match (entry, member.is_in_configuration()) {
                (Some(entry), is_in_configuration) => {
                    member.membership.role =
                        if entry.is_learner { Role::Learner } else { Role::Voter };
                    // The list reveals an addition for which no response has arrived. `heal` starts
                    // the new member if nothing else has by then.
                    if !is_in_configuration {
                        member.membership.identity = Some(entry.id);
                        member.note_added();
                        member.restart = Restart::ByHeal;
                    }
                }
                (None, true) => member.membership.role = Role::Removed,
                (None, false) => {}
            }
            if member.membership.role != before {
                self.reconfigured = world.now();
            }
        }
        self.has_unresolved_change = false;
    }

    /// Whether a nemesis may send this request without endangering etcd's guarantees. The caller
    /// must check that no other membership change is in flight. Fails if the request names an
    /// unknown member.
    pub fn may_ask(&self, request: &Request) -> Result<bool, Stop> {
        let Some(member) = request.reconfigures() else { return Ok(true) };
        let index = self.index_of(member)?;
        let role = self[index].membership.role;
        // A joining member's `initial-cluster` must stay accurate until it has joined.
        let is_another_joining = |(other, host): (MemberIndex, &Member)| {
            other != index && host.is_joining() && host.is_up()
        };
        if self.has_unresolved_change || self.members.indexed().any(is_another_joining) {
            return Ok(false);
        }
        Ok(match request {
            Request::MemberAdd { learner, .. } => {
                matches!(role, Role::Outside | Role::Removed) && (*learner || self.can_grow())
            }
            Request::MemberPromote { .. } => role == Role::Learner,
            // `reconfigures` leaves only a removal.
            _ => role == Role::Learner || (role == Role::Voter && self.can_lose(index)),
        })
    }

    fn voters(&self) -> impl Iterator<Item = MemberIndex> {
        self.members.indices().filter(|member| self[*member].is_voter())
    }

    /// Whether this voter can be removed. A quorum of the remaining voters must be reliable, and at
    /// most a minority of them may have failed permanently.
    fn can_lose(&self, member: MemberIndex) -> bool {
        let remaining = || self.voters().filter(|other| *other != member);
        let voters = remaining().count();
        let reliable = remaining().filter(|voter| self.is_reliable(*voter)).count();
        let lost = remaining().filter(|voter| self[*voter].has_failed_permanently()).count();
        // In a cluster of two, the survivor needs the other until it sees the removal committed.
        voters > 1 && reliable > voters / 2 && lost * 2 < voters
    }

    /// Whether the cluster keeps a quorum after adding a voter that has not joined yet. Either all
    /// present voters can come back, or the reliable ones are a quorum by themselves. A voter that
    /// was added but never started cannot come back, because a further addition invalidates its
    /// `initial-cluster`.
    fn can_grow(&self) -> bool {
        let voters = || self.voters().map(|member| &self[member]);
        let reliable = self.voters().filter(|voter| self.is_reliable(*voter)).count();
        let all_come_back =
            !voters().any(|voter| voter.has_failed_permanently() || voter.has_new_identity());
        let voters_afterwards = voters().count() + 1;
        all_come_back || reliable * 2 > voters_afterwards
    }
}
