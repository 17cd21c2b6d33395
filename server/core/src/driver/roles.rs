//! Logs changes of role and leader in the words of etcd's raft library. raft-rs words them
//! differently, so its log is discarded and these lines are derived from `Note::Role`.

use crate::id::MemberId;
use crate::member::io::Role;
use crate::report::LogLine;

const NO_LEADER: MemberId = MemberId(0);

/// The raft role and the leader that a process logged last.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoleLog {
    /// The role and term.
    role: Option<(Role, u64)>,
    leader: MemberId,
}

impl RoleLog {
    /// Records the role, term and leader of the member `id`, and returns a line for each change.
    pub fn record(
        &mut self,
        id: MemberId,
        role: Role,
        term: u64,
        leader: MemberId,
    ) -> Vec<LogLine> {
        let before = self.role.replace((role, term));
        let leader_before = std::mem::replace(&mut self.leader, leader);
        let mut lines = Vec::new();
        if before != Some((role, term)) {
            let has_pre_voted = matches!(before, Some((Role::PreCandidate, _)));
            let election_term = match role {
                Role::PreCandidate => Some(term),
                // A candidate has already incremented the term, and the line names the previous
                // one.
                Role::Candidate if !has_pre_voted => Some(term - 1),
                _ => None,
            };
            if let Some(term) = election_term {
                lines.push(format!("{id} is starting a new election at term {term}"));
            }
            let name = match role {
                Role::Follower => "follower",
                Role::PreCandidate => "pre-candidate",
                Role::Candidate => "candidate",
                Role::Leader => "leader",
            };
            lines.push(format!("{id} became {name} at term {term}"));
        }
        let is_same_term = before.is_some_and(|(_, term_before)| term_before == term);
        let change = match (leader_before, leader) {
            (NO_LEADER, NO_LEADER) => None,
            (old, new) if old == new && is_same_term => None,
            // A leader that is elected again gets a line too. etcd names it only in a line about
            // the raft message that brought the new term.
            (old, new) if old == new || old == NO_LEADER => Some(format!("elected leader {new}")),
            (old, NO_LEADER) => Some(format!("lost leader {old}")),
            (old, new) => Some(format!("changed leader from {old} to {new}")),
        };
        lines.extend(change.map(|change| format!("raft.node: {id} {change} at term {term}")));
        lines.into_iter().map(|text| LogLine::info(text)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_logged_once_in_etcds_words() {
        let mut log = RoleLog::default();
        let mut note = |role, term, leader| {
            let lines = log.record(MemberId(0xa), role, term, MemberId(leader)).into_iter();
            lines.map(|line| line.message).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(
            note(Role::PreCandidate, 1, 0),
            "a is starting a new election at term 1; a became pre-candidate at term 1"
        );
        assert_eq!(note(Role::Candidate, 2, 0), "a became candidate at term 2");
        assert_eq!(
            note(Role::Leader, 2, 0xa),
            "a became leader at term 2; raft.node: a elected leader a at term 2"
        );
        assert_eq!(note(Role::Leader, 2, 0xa), "");
        assert_eq!(
            note(Role::Follower, 3, 0xb),
            "a became follower at term 3; raft.node: a changed leader from a to b at term 3"
        );
        assert_eq!(
            note(Role::Follower, 4, 0xb),
            "a became follower at term 4; raft.node: a elected leader b at term 4"
        );
        assert_eq!(note(Role::Follower, 4, 0), "raft.node: a lost leader b at term 4");
    }
}
