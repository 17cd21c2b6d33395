//! `/debug/vars`, in the format of Go's `expvar` (contract-api.md, section 8.3).

use detcd::id::MemberId;
use detcd::member::io::Role;
use detcd::member::{Member, RaftStatus};

/// Renders all variables, one per line, starting with those of the process.
pub(super) fn text(member: &Member, process: &str) -> String {
    // Raft writes 0 for no member.
    let id = member.id().unwrap_or(MemberId(0));
    let status = member.raft_status().map_or_else(|| "null".to_owned(), |all| raft(id, &all));
    format!("{{\n{process}\"raft.status\": {status}\n}}\n")
}

/// Formats the status as etcd's raft library does.
fn raft(id: MemberId, status: &RaftStatus) -> String {
    let view = status.view;
    let role = match view.role {
        Role::Follower => "StateFollower",
        Role::PreCandidate => "StatePreCandidate",
        Role::Candidate => "StateCandidate",
        Role::Leader => "StateLeader",
    };
    let mut text = format!(
        r#"{{"id":"{:x}","term":{},"vote":"{:x}","commit":{},"lead":"{:x}","raftState":"{role}","#,
        id.0, view.term, view.vote, view.commit, view.leader.0
    );
    text += &format!(r#""applied":{},"progress":{{"#, view.applied);
    for (index, peer) in status.progress.iter().enumerate() {
        let comma = if index > 0 { "," } else { "" };
        text += &format!(
            r#"{comma}"{:x}":{{"match":{},"next":{},"state":"{}"}}"#,
            peer.member.0, peer.matched, peer.next, peer.state
        );
    }
    let transferee = status.transferee.map_or(0, |member| member.0);
    text + &format!(r#"}},"leadtransferee":"{transferee:x}"}}"#)
}
