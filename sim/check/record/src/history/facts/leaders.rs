//! Who led which term, and for how long.

use std::collections::BTreeMap;

use super::Facts;
use crate::{MemberIndex, RaftRole, RaftState, Time};

/// An interval in which a member considered itself the leader of a term. Two such intervals can
/// overlap, because a deposed leader may learn of its successor late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The cluster ID.
    pub cluster: u64,
    /// The member's index.
    pub member: MemberIndex,
    /// The member ID.
    pub identity: u64,
    /// The term.
    pub term: u64,
    /// When it became leader.
    pub from: Time,
    /// When it stepped down or its process ended; `Time::NEVER` if neither happened.
    pub until: Time,
}

impl Leadership {
    /// Whether the member considered itself leader at this time.
    pub fn holds(&self, at: Time) -> bool {
        self.from <= at && at < self.until
    }
}

impl Facts {
    /// The leaderships that these raft states show, ordered by their beginnings.
    pub fn leaderships(&self, states: &[RaftState]) -> Vec<Leadership> {
        let mut all: Vec<Leadership> = Vec::new();
        let mut open: BTreeMap<MemberIndex, usize> = BTreeMap::new();
        for &RaftState { at, cluster, member, identity, term, role, .. } in states {
            let leads = role == RaftRole::Leader;
            if let Some(current) = open.get(&member).map(|index| &mut all[*index]) {
                if leads && current.cluster == cluster && current.term == term {
                    continue;
                }
                current.until = current.until.min(at);
                open.remove(&member);
            }
            if leads {
                // The end of a process is not among the Raft states, so look it up. It may have the
                // same time as this state.
                let ended = self.processes.ends(member).find(|ended| at <= *ended);
                let until = ended.unwrap_or(Time::NEVER);
                open.insert(member, all.len());
                all.push(Leadership { cluster, member, identity, term, from: at, until });
            }
        }
        all.sort_by_key(|leadership| (leadership.from, leadership.term));
        all
    }
}
