//! Follows a member's Raft role and leader through the lines that the Raft library logs.

use detsim_record::{LogEvent, MemberIndex, RaftRole, RaftState};

use super::parse;

/// The last Raft state that the log of one process reports. Its time and incarnation are zero.
pub fn last_role(log: &str, member: MemberIndex) -> Option<RaftState> {
    let changes = log.lines().filter(|line| may_tell_role(line));
    changes.fold(None, |before, line| role(&parse(line), before, member, 0).or(before))
}

/// A cheap test for whether [`role`] could find a change in a line, which avoids parsing most
/// lines.
pub fn may_tell_role(line: &str) -> bool {
    line.contains(" term ")
}

/// Returns the Raft state after a log line that reports a change of role or leader, and `None` for
/// any other line. A line about the leader does not give the whole state, so it counts only if
/// there is a state `before` it.
pub fn role(
    line: &LogEvent,
    before: Option<RaftState>,
    member: MemberIndex,
    incarnation: u32,
) -> Option<RaftState> {
    let text = &line.message;
    let (change, term) = text.rsplit_once(" at term ").or_else(|| text.rsplit_once(" [term: "))?;
    let term = term.split([' ', ']']).next()?.parse().ok()?;
    let id = |hex: &str| u64::from_str_radix(hex, 16).ok();
    let words: Vec<&str> = change.split_whitespace().collect();
    // The leader 0 means that the member knows of none.
    let (identity, role, leader) = match words[..] {
        [.., own, "became", "follower"] => {
            // The line names no leader, but an earlier line of the same term may have.
            let known =
                before.filter(|state| (state.role, state.term) == (RaftRole::Follower, term));
            (id(own)?, RaftRole::Follower, known.map_or(0, |state| state.leader))
        }
        [.., own, "became", "pre-candidate"] => (id(own)?, RaftRole::PreCandidate, 0),
        [.., own, "became", "candidate"] => (id(own)?, RaftRole::Candidate, 0),
        [.., own, "became", "leader"] => (id(own)?, RaftRole::Leader, id(own)?),
        [.., "elected", "leader", leader] | [.., "changed", "leader", "from", _, "to", leader] => {
            (before?.identity, before?.role, id(leader)?)
        }
        // If the old leader is re-elected, this is the only line that names the leader of the new
        // term.
        [.., "MsgApp" | "MsgHeartbeat" | "MsgSnap", _, _, "higher", "term", "from", leader] => {
            (before?.identity, RaftRole::Follower, id(leader)?)
        }
        [.., "lost", "leader", _] => (before?.identity, before?.role, 0),
        _ => return None,
    };
    Some(RaftState {
        at: line.at,
        member,
        identity,
        incarnation,
        term,
        role,
        leader,
        // A log line does not reveal these.
        cluster: 0,
        vote: 0,
        commit: 0,
        last_index: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_and_leaders_are_followed() {
        let log = "a became follower at term 1\n\
                   a cast MsgVote for b [logterm: 1, index: 3] at term 2\n\
                   raft.node: a elected leader b at term 2\n\
                   raft.node: a changed leader from b to c at term 3\n\
                   raft.node: a lost leader c at term 3\n\
                   raft2024/10/03 23:59:59 INFO: a became leader at term 4";
        let mut states: Vec<RaftState> = Vec::new();
        for line in log.lines().map(parse) {
            states.extend(role(&line, states.last().copied(), MemberIndex(0), 0));
        }
        let seen: Vec<_> = states.iter().map(|it| (it.role, it.term, it.leader)).collect();
        let follows = |term, leader| (RaftRole::Follower, term, leader);
        let leads = (RaftRole::Leader, 4, 0xa);
        assert_eq!(seen, [follows(1, 0), follows(2, 0xb), follows(3, 0xc), follows(3, 0), leads]);
    }

    #[test]
    fn a_follower_knows_a_leader_that_was_elected_again() {
        let leader_after = |message: &str| {
            let log = format!(
                "a became follower at term 8\n\
                 raft.node: a elected leader b at term 8\n\
                 a [term: 8] received a {message} message with higher term from b [term: 9]\n\
                 a became follower at term 9"
            );
            last_role(&log, MemberIndex(0)).map(|it| (it.term, it.leader))
        };
        assert_eq!(leader_after("MsgApp"), Some((9, 0xb)));
        assert_eq!(leader_after("MsgVote"), Some((9, 0)));
    }
}
