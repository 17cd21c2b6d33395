//! Metamorphic testing of the checkers (Chen, Cheung and Yiu 1998): the record of a failing run
//! must still fail after something unrelated is added to it.

use detsim_judge::check::Checker;
use detsim_judge::judge;
use detsim_outcomes::formats::Json;
use detsim_record::{
    Body, Call, ClientId, Effect, Ending, Fault, FaultEvent, FaultKind, Header, History,
    MemberIndex, NemesisEvent, Outcome, Policy, ProcessExit, Reply, RunRecord, Time,
};

type Change = fn(&mut RunRecord);

const CHANGES: [(&str, Change); 7] = [
    ("saving the record", save),
    ("an unrelated pause", pause),
    ("a graceful restart", restart),
    ("an earlier lease of the same ID", reuse_lease_ids),
    ("a late unsupported call", cut_short),
    ("more checks", |run| run.policy.checkers.push(Policy::ALL.to_owned())),
    ("equal timestamps", close_gaps),
];

/// An ID that no fault of a run has.
const FAULT: u32 = u32::MAX;

/// The names of the changes after which the checkers no longer report a record's primary finding.
/// Empty if the checkers are right, or if the record has no finding.
pub fn hidden_by(run: &RunRecord) -> Vec<&'static str> {
    if run.primary().is_none() {
        return Vec::new();
    }
    let mut hiding = Vec::new();
    for (name, change) in CHANGES {
        let mut changed = run.clone();
        change(&mut changed);
        if !judge(changed.observed, &[])
            .findings
            .iter()
            .any(|finding| finding.is_named(&run.signature))
        {
            hiding.push(name);
        }
    }
    hiding
}

fn save(run: &mut RunRecord) {
    *run = RunRecord::from_json(&run.to_json()).expect("a record can be read back");
}

fn cut_short(run: &mut RunRecord) {
    run.execution.ending = Ending::CutShort("a system call is not supported".to_owned());
}

/// Inserts events about the first process right after its start, before it serves.
fn after_first_start(history: &mut History, events: fn(MemberIndex) -> Vec<FaultEvent>) {
    let Some(first) = history.processes.first() else { return };
    let member = first.member;
    let events = events(member).into_iter().map(|event| NemesisEvent {
        fault_events: vec![event],
        ..NemesisEvent::plain(first.started, vec![member], "added")
    });
    let mut all = history.nemesis_events.iter();
    let start = all.position(|event| event.fault_events.contains(&FaultEvent::Started(member)));
    let after = start.map_or(0, |start| start + 1);
    history.nemesis_events.splice(after..after, events);
}

fn fault(kind: FaultKind, member: MemberIndex) -> Fault {
    Fault { id: FAULT, kind, members: vec![member], links: Vec::new(), rate_ppm: None }
}

/// Adds a pause without any duration.
fn pause(run: &mut RunRecord) {
    after_first_start(&mut run.history, |member| {
        vec![
            FaultEvent::Begins(fault(FaultKind::Pause, member)),
            FaultEvent::ends(FAULT, Effect::new()),
        ]
    });
}

/// Adds a graceful restart without any duration.
fn restart(run: &mut RunRecord) {
    let history = &mut run.history;
    after_first_start(history, |member| {
        let stop =
            FaultEvent::Happens { fault: fault(FaultKind::Stop, member), effect: Effect::new() };
        vec![stop, FaultEvent::Ended(member), FaultEvent::Started(member)]
    });
    let Some(first) = history.processes.first().cloned() else { return };
    let exit = ProcessExit {
        at: first.started,
        member: first.member,
        requested: true,
        ..ProcessExit::default()
    };
    history.exits.insert(0, exit);
    history.processes.insert(0, first);
}

/// Grants and revokes each lease once before the run. This is done only for a finding about leases,
/// because the added calls are in no Raft log, which would stop other checkers from using the log's
/// order.
fn reuse_lease_ids(run: &mut RunRecord) {
    if !run.primary().is_some_and(|finding| finding.is_named(Checker::Leases.name())) {
        return;
    }
    let history = &mut run.history;
    let granted = history.operations.iter().filter_map(|grant| match *grant.reply()? {
        Reply { header, body: Body::LeaseGrant { id, ttl_s } } => {
            Some((grant.member, header, id, ttl_s))
        }
        _ => None,
    });
    for (member, header, id, ttl_s) in granted.collect::<Vec<_>>() {
        let grant = (Call::LeaseGrant { id, ttl_s }, Body::LeaseGrant { id, ttl_s });
        for (call, body) in [grant, (Call::LeaseRevoke { id }, Body::LeaseRevoke)] {
            let op = history.invoke(ClientId(u32::MAX), member, call, Time::ZERO);
            let header = Header { revision: 1, raft_term: 1, ..header };
            history.complete(op, Outcome::Ok(Reply { header, body }), Time::ZERO);
        }
    }
}

/// Moves the completion of each key-value operation to the time of the next invocation, unless a
/// fault between the two could change their order.
fn close_gaps(run: &mut RunRecord) {
    let History { operations, nemesis_events, .. } = &mut run.history;
    let invocations: Vec<Time> = operations.iter().map(|operation| operation.invoked).collect();
    for operation in operations.iter_mut().filter(|operation| operation.has_succeeded()) {
        let is_of_keys = matches!(
            operation.call,
            Call::Range(_) | Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_)
        );
        // The second sequence number counts the invocations before the completion.
        if let Some(&next) = invocations.get(operation.sequence.1 as usize)
            && is_of_keys
            && !nemesis_events.iter().any(|event| (operation.completed..=next).contains(&event.at))
        {
            operation.completed = next;
        }
    }
}
