//! `expect reads-succeed`: a linearizable read fails only around an election, or around a restart
//! of the member it was sent to. This is not guaranteed under faults, so it is not a checker.

use detsim_record::{History, Operation};
use detsim_spec::outcomes::{Completion, completion};

/// Describes the first linearizable read that failed without an election or a restart to explain
/// it. Reads that are still open, or that precede their member's first successful read, do not
/// count.
pub fn unexplained_failure(history: &History) -> Option<String> {
    let reads =
        || history.operations.iter().filter(|operation| operation.call.is_linearizable_read());
    let is_explained = |failed: &Operation| {
        let served = || {
            let own = reads().filter(|read| read.member == failed.member);
            own.filter_map(|read| Some((read, read.reply()?.header.raft_term)))
        };
        let before = served().rfind(|(read, _)| read.completed <= failed.invoked);
        let Some((before, old_term)) = before else { return true };
        let after = served().find(|(read, _)| read.invoked >= failed.completed);
        let Some((after, new_term)) = after else { return false };
        let outage = before.invoked..=after.completed;
        let mut starts = history.facts().processes.starts(failed.member);
        old_term < new_term || starts.any(|at| outage.contains(&at))
    };
    let has_failed = |operation: &&Operation| {
        operation.outcome.is_some()
            && matches!(completion(operation), Completion::Failed | Completion::Unknown)
    };
    let failed = reads().filter(has_failed).find(|read| !is_explained(read))?;
    let member = history.member_name(failed.member);
    Some(format!("{failed} failed, though there was no election and {member} did not restart"))
}

#[cfg(test)]
mod tests {
    use detsim_record::{
        Body, Call, ClientId, FaultEvent, Header, MemberIndex, NemesisEvent, Outcome, Range,
        RangeReply, Reply, Time,
    };
    use detsim_spec::outcomes::TIMED_OUT;

    use super::*;

    /// A read fails between two that succeed; the last is in a term that is `terms` later.
    fn outage(terms: u64, restart: Option<(u64, usize)>) -> Option<String> {
        let mut history = History::default();
        let read = |history: &mut History, at, outcome| {
            let op = history.invoke(
                ClientId(0),
                MemberIndex(0),
                Call::Range(Range::default()),
                Time(at),
            );
            history.complete(op, outcome, Time(at + 1));
        };
        let answer = |raft_term| {
            let header = Header { raft_term, ..Header::default() };
            Outcome::Ok(Reply { header, body: Body::Range(RangeReply::default()) })
        };
        read(&mut history, 10, answer(2));
        read(&mut history, 20, Outcome::Unknown(TIMED_OUT.to_owned()));
        assert!(unexplained_failure(&history).is_some(), "it has not recovered");
        read(&mut history, 40, answer(2 + terms));
        if let Some((at, member)) = restart {
            let event = NemesisEvent::plain(Time(at), vec![MemberIndex(member)], "a start");
            let fault_events = vec![FaultEvent::Started(MemberIndex(member))];
            history.nemesis_events.push(NemesisEvent { fault_events, ..event });
        }
        unexplained_failure(&history)
    }

    #[test]
    fn only_an_election_or_a_restart_of_its_member_explains_a_failed_read() {
        assert_eq!(outage(1, None), None);
        assert_eq!(outage(0, Some((35, 0))), None);
        for restart in [None, Some((35, 1)), Some((50, 0))] {
            assert!(outage(0, restart).is_some(), "{restart:?}");
        }
    }
}
