//! Checks that no learner of a real cluster becomes leader. Simulated members record their
//! configurations, so `quorums` checks more of them.

use std::collections::BTreeMap;

use detsim_record::{Body, Call, Command, Internals, MembershipChange, RaftRole, Rule, Time};

use super::Raft;

impl Raft<'_> {
    /// For each ID that was added as a learner, the earliest time at which it can be a voter.
    fn promotions(&self, internals: &Internals) -> BTreeMap<u64, Time> {
        let requested = |id: u64| {
            let mut all = self.history.operations.iter();
            all.find(|it| it.call == Call::MemberPromote { id }).map(|it| it.invoked)
        };
        let was_added_as_learner = |id: u64| {
            self.history.operations.iter().any(|it| {
                matches!(it.call, Call::MemberAdd { is_learner: true, .. })
                    && matches!(it.body(), Some(Body::Members { added, .. }) if *added == Some(id))
            })
        };
        let mut all = BTreeMap::new();
        for entry in &internals.committed {
            match &entry.command {
                Command::ConfChange { change: Some(MembershipChange::Add(added)), .. }
                    if added.is_learner =>
                {
                    all.entry(added.id).or_insert(requested(added.id).unwrap_or(Time::NEVER));
                }
                // The log also has refused additions, and the next one may get the same ID.
                Command::ConfChange { change: Some(MembershipChange::Add(added)), .. }
                    if !was_added_as_learner(added.id) =>
                {
                    all.entry(added.id).and_modify(|at| *at = entry.at.min(*at));
                }
                // A client that is not in the history may have asked for it, at any time. The log also
                // has the refused promotions of voters.
                Command::ConfChange { change: Some(MembershipChange::Promote(id)), .. } => {
                    all.entry(*id).and_modify(|at| *at = requested(*id).unwrap_or(Time::ZERO));
                }
                _ => {}
            }
        }
        all
    }

    pub(super) fn check_no_learner_leads(&mut self, internals: &Internals) {
        let promotions = self.promotions(internals);
        for state in internals.raft.iter().filter(|state| state.role == RaftRole::Leader) {
            self.report.count(&[Rule::LeaderNotVoter], 1);
            // A start with `--force-new-cluster` makes its member the only voter.
            let mut forced = self.history.facts().processes.forced();
            if promotions.get(&state.identity).is_some_and(|promoted| state.at < *promoted)
                && !forced.any(|up| up.host == state.member && up.from <= state.at)
            {
                let text = format!("becomes leader of term {}, but is a learner", state.term);
                return self.blame(Rule::LeaderNotVoter, state.member, state.at, text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{MemberEntry, RaftState};

    use super::*;
    use crate::check::tests::script::{Script, follower};

    #[test]
    fn a_learner_may_lead_only_after_its_promotion_was_requested() {
        for (is_learner, requested, is_found) in [
            (true, None, true),
            (true, Some(30), true),
            (true, Some(10), false),
            (false, Some(30), false),
        ] {
            let mut script = Script::new();
            let leader = RaftState { role: RaftRole::Leader, ..follower(20, 1) };
            let learner = MemberEntry { id: leader.identity, is_learner, ..Default::default() };
            let change = Some(MembershipChange::Add(learner));
            script.entry(1, Command::ConfChange { what: String::new(), change }, None);
            if let Some(at) = requested {
                script.invoke(at, Call::MemberPromote { id: leader.identity });
                let change = Some(MembershipChange::Promote(leader.identity));
                script.entry(at, Command::ConfChange { what: String::new(), change }, None);
            }
            (script.internals.raft, script.internals.is_inferred) = (vec![leader], true);
            let report = super::super::check(&script.history, Some(&script.internals));
            let has_rule = report.findings.iter().any(|it| it.is(Rule::LeaderNotVoter));
            assert_eq!(has_rule, is_found, "{requested:?}");

            let voter = MemberEntry { id: script.internals.raft[0].identity, ..Default::default() };
            let change = Some(MembershipChange::Add(voter));
            script.entry(2, Command::ConfChange { what: String::new(), change }, None);
            let report = super::super::check(&script.history, Some(&script.internals));
            assert!(!report.findings.iter().any(|it| it.is(Rule::LeaderNotVoter)));

            // If the learner was accepted, it is the second addition that was refused.
            let added = Some(script.internals.raft[0].identity);
            let call = Call::MemberAdd { peer_urls: Vec::new(), is_learner };
            script.ok(0, 1, call, 0, Body::Members { members: Vec::new(), added });
            let report = super::super::check(&script.history, Some(&script.internals));
            assert_eq!(report.findings.iter().any(|it| it.is(Rule::LeaderNotVoter)), is_found);
        }
    }
}
