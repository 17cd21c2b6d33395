//! The transport's peers, and since when each has been reachable.

use std::collections::BTreeSet;

use litemap::LiteMap;

use super::dial::{Local, check_dial, refusing_side_line};
use crate::id::{CallId, MemberId};
use crate::member::io::{DialRefusal, Output, Outputs, PeerChange, PeerHeader};
use crate::member::part::Facts;
use crate::membership::{MemberChange, Membership};
use crate::report::LogLine;
use crate::time::Monotonic;

/// The other members known to the transport.
#[derive(Debug, Default)]
pub struct PeerTable {
    /// The members whose streams are accepted. A `PeerChange::Remote` is not among them, because
    /// only its own headers claim that it is a member.
    known: BTreeSet<MemberId>,
    active_since: LiteMap<MemberId, Monotonic>,
    /// How often each peer was disconnected, for the metrics.
    pub disconnects: LiteMap<MemberId, u64>,
}

impl PeerTable {
    fn remove(&mut self, peer: MemberId) {
        self.disconnects.remove(&peer);
        self.known.remove(&peer);
        self.active_since.remove(&peer);
    }

    /// All peers.
    pub fn all(&self) -> impl Iterator<Item = MemberId> {
        self.known.iter().copied()
    }

    /// Marks a peer reachable. False if it already was.
    pub fn mark_active(&mut self, peer: MemberId, now: Monotonic) -> bool {
        let is_new = !self.active_since.contains_key(&peer);
        self.active_since.entry(peer).or_insert(now);
        is_new
    }

    /// Marks a peer unreachable.
    pub fn mark_inactive(&mut self, peer: MemberId, out: &mut Outputs) {
        if self.active_since.remove(&peer).is_some() {
            *self.disconnects.entry(peer).or_default() += 1;
            let text = "peer became inactive (message send to peer failed)";
            out.log(LogLine::warn(text).with("peer-id", peer));
        }
    }

    /// The reachable peers, each with the time at which it became reachable.
    pub fn active_since(&self) -> &LiteMap<MemberId, Monotonic> {
        &self.active_since
    }

    /// Whether a peer has been continuously reachable since `since`.
    pub fn is_active_since(&self, peer: MemberId, since: Monotonic) -> bool {
        self.active_since.get(&peer).is_some_and(|active| *active <= since)
    }

    /// Applies a change to the peer table and passes it to the transport.
    pub fn change(&mut self, change: PeerChange, out: &mut Outputs) {
        match &change {
            PeerChange::Add { id, .. } => {
                self.known.insert(*id);
            }
            PeerChange::Remove(id) => self.remove(*id),
            PeerChange::Remote { .. } | PeerChange::Update { .. } => {}
        }
        out.push(Output::Peers(change));
    }

    /// Updates the transport's peers after a loaded database has replaced the membership `before`.
    pub fn adopt(
        &mut self,
        own: MemberId,
        before: &Membership,
        membership: &Membership,
        out: &mut Outputs,
    ) {
        let mut changes = Vec::new();
        for id in self.all().filter(|id| membership.get(*id).is_none()) {
            changes.push(PeerChange::Remove(id));
        }
        for member in membership.members().filter(|member| member.id != own) {
            let id = member.id;
            let urls = member.peer_urls.clone();
            let is_moved = before.get(id).is_none_or(|known| known.peer_urls != urls);
            if !self.known.contains(&id) {
                changes.push(PeerChange::Add { id, urls });
            } else if is_moved {
                changes.push(PeerChange::Update { id, urls });
            }
        }
        for change in changes {
            self.change(change, out);
        }
    }

    /// Updates the transport's peers after a change of membership.
    pub fn follow(&mut self, own: MemberId, change: &MemberChange, out: &mut Outputs) {
        let change = match change {
            MemberChange::Add(member) if member.id != own => {
                PeerChange::Add { id: member.id, urls: member.peer_urls.clone() }
            }
            MemberChange::Remove(id) if *id != own => PeerChange::Remove(*id),
            MemberChange::Update { id, peer_urls, .. } if *id != own => {
                PeerChange::Update { id: *id, urls: peer_urls.clone() }
            }
            // A member is not its own peer, and a promotion changes no connection.
            _ => return,
        };
        self.change(change, out);
    }

    /// Accepts or refuses a peer's connection.
    pub fn dialed(
        &self,
        id: CallId,
        header: &PeerHeader,
        facts: &Facts,
        membership: &Membership,
        out: &mut Outputs,
    ) {
        let local = Local {
            identity: facts.identity,
            compat: facts.compat,
            is_removed: &|member| membership.is_removed(member),
            is_peer: &|member| self.known.contains(&member),
        };
        let result = check_dial(local, header);
        if let Err(refusal) = result
            && let Some(line) = refusing_side_line(local, header, refusal)
        {
            out.log(line);
        }
        // An unknown sender with a compatible version and the same cluster is registered, so that
        // it can be answered. Otherwise a member that lacks the entries which add its peers could
        // never receive them.
        let is_unknown = !self.known.contains(&header.from) && header.from != facts.id();
        let is_compatible = matches!(result, Ok(()) | Err(DialRefusal::SenderNotFound));
        let is_removed = membership.is_removed(header.from);
        if is_unknown && is_compatible && !is_removed && !header.peer_urls.is_empty() {
            let id = header.from;
            let urls = header.peer_urls.clone();
            out.push(Output::Peers(PeerChange::Remote { id, urls }));
        }
        out.push(Output::DialAnswer { id, result });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: MemberId = MemberId(2);

    #[test]
    fn a_removed_peer_leaves_no_state() {
        let mut table = PeerTable::default();
        table.mark_active(PEER, Monotonic::ZERO);
        table.remove(PEER);
        assert!(table.disconnects.is_empty() && table.active_since.is_empty());
    }

    #[test]
    fn an_active_peer_keeps_its_activation_time() {
        let mut table = PeerTable::default();
        assert!(table.mark_active(PEER, Monotonic::ZERO));
        assert!(!table.mark_active(PEER, Monotonic::from_nanos(1)));
        assert!(table.is_active_since(PEER, Monotonic::ZERO));
    }
}
