//! Tests each exemption (a reason to waive a check). Its scenario must pass with it and fail
//! without it. A violation just outside its scope, edited into the record, must still be found.

use std::path::Path;
use std::time::Duration;

use detsim::check::{self, Exemption, Selection};
use detsim::language::parse;
use detsim::loop_world;
use detsim::run::{Setup, VOCABULARY, run};
use detsim_record::{
    AuthCall, Blob, Call, ClientId, Command, FaultEvent, FaultKind, Finding, MemberIndex, OpId,
    Operation, Outcome, Range, RunRecord, Time, Verdict,
};

const SEEDS: [u64; 3] = [1, 2, 3];
/// With an election timeout of 100 ms, a member has 1 s to catch up and 2.3 s to answer.
const TOO_LONG: Duration = Duration::from_millis(3_400);
const INSTANT: Duration = Duration::from_millis(1);

/// A scenario cannot cause these exemptions in the loop world. The checkers' own tests have
/// histories for them.
const OF_REAL_SERVERS: [Exemption; 4] = [
    Exemption::BusyHarness,
    Exemption::OvertakenProposal,
    Exemption::WatcherLimit,
    Exemption::CompactedObserver,
];

pub fn simulate(text: &str, seed: u64) -> RunRecord {
    let script = parse("test", text, VOCABULARY).unwrap_or_else(|errors| panic!("{}", errors[0]));
    run(&Setup { scenario: "test", script: &script, seed }, &mut loop_world(&script, seed))
}

fn scenario(exemption: Exemption) -> String {
    let group = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios/exemptions");
    let file = format!("{}.scenario", exemption.name());
    let mut subjects = std::fs::read_dir(group).expect("the directory is there").flatten();
    let text = subjects.find_map(|it| std::fs::read_to_string(it.path().join(&file)).ok());
    text.unwrap_or_else(|| panic!("no directory of scenarios/exemptions has {file}"))
}

fn findings(record: &RunRecord, selection: &Selection) -> Vec<Finding> {
    let reports = check::all(&record.history, Some(&record.internals), selection);
    reports.into_iter().flat_map(|report| report.findings).collect()
}

/// Tests an exemption in one run of its scenario. The error says what is wrong.
fn examine(exemption: Exemption, seed: u64) -> Result<(), String> {
    let mut record = simulate(&scenario(exemption), seed);
    if record.verdict != Verdict::Passed {
        return Err(format!("its scenario fails: {} {:?}", record.reason, record.findings.first()));
    }
    if !record.obligations().values().any(|it| it.exempted.contains_key(exemption.name())) {
        return Err("its use is not counted".to_owned());
    }
    let is_its = |finding: &Finding| exemption.rules().any(|rule| finding.is(rule));
    let waived = findings(&record, &Selection::all().without(vec![exemption]));
    let waived = waived.into_iter().find(is_its).ok_or("its scenario does not need it")?;
    step_outside(exemption, &mut record, &waived);
    match findings(&record, &Selection::all()).iter().any(is_its) {
        true => Ok(()),
        false => Err("a defect just outside it is not found".to_owned()),
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn every_exemption_is_needed_and_a_defect_just_outside_it_is_found() {
    let mut wrong = Vec::new();
    let simulated = Exemption::ALL.iter().filter(|exemption| !OF_REAL_SERVERS.contains(exemption));
    for (exemption, seed) in simulated.flat_map(|it| SEEDS.map(|seed| (*it, seed))) {
        let result = examine(exemption, seed);
        wrong.extend(result.err().map(|what| format!("{}, seed {seed}: {what}", exemption.name())));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Edits a violation into the record that lies just outside the exemption's cause, scope or time.
/// `waived` is the finding that the run has without the exemption.
fn step_outside(exemption: Exemption, record: &mut RunRecord, waived: &Finding) {
    let faults = record.history.facts().faults.lasting.clone();
    let (began, ended) = faults.last().map_or_else(Default::default, |it| (it.from, it.felt_until));
    let excused = waived.operations.last().map(|op| op.0 as usize);
    let last_event = record.history.nemesis_events.last().map_or(Time::ZERO, |last| last.at);
    let last_ready = record.internals.ready.last().map_or(Time::ZERO, |last| last.at);
    let operations = &mut record.history.operations;
    match exemption {
        Exemption::Paused
        | Exemption::SlowProcessor
        | Exemption::SlowDisk
        | Exemption::ClockDrift => hang(record, 0, ended),
        Exemption::Partition => {
            hang(record, 0, ended.after(ended.since(began) + Duration::from_millis(400)));
        }
        Exemption::DegradedLink => hang(record, 0, ended.after(Duration::from_secs(10))),
        Exemption::Starting | Exemption::MemberDown | Exemption::NoLeader => {
            hang(record, 0, last_ready)
        }
        // The violation is on the member whose connections were not broken.
        Exemption::ConnectionLoss => {
            operations[excused.expect("a request")].member = MemberIndex(2)
        }
        Exemption::DeadConnection => {
            let invoked = operations[excused.expect("a request")].invoked;
            hang(record, 0, invoked.after(Duration::from_millis(11)));
        }
        // With one follower left, the leader still has a quorum.
        Exemption::NoQuorum => {
            let fault_events =
                record.history.nemesis_events.iter_mut().flat_map(|it| &mut it.fault_events);
            for fault_event in fault_events {
                if let FaultEvent::Begins(fault) = fault_event {
                    fault.links.truncate(1);
                }
            }
        }
        Exemption::LeaderTransfer => {
            let transfer = operations.iter().rfind(|it| matches!(it.call, Call::MoveLeader { .. }));
            let completed = transfer.expect("the scenario has one").completed;
            hang(record, 1, completed);
        }
        // No membership change is in flight at that time.
        Exemption::MembershipChange => {
            let is_other = |operation: &&mut Operation| Some(operation.id.0 as usize) != excused;
            operations.iter_mut().filter(is_other).for_each(|other| other.call = Call::Status);
        }
        Exemption::ClientTimeout => {
            let operation = &mut operations[excused.expect("a request")];
            operation.completed = operation.invoked.after(Duration::from_millis(2_400));
        }
        Exemption::Unhealed => {
            record.history.healed = Some(last_event);
            record.history.survivors = MemberIndex::below(2).collect();
        }
        Exemption::Overload | Exemption::SlowHardware | Exemption::StreamLimit => {
            fail(record, 0, record.history.ended.before(TOO_LONG), Duration::from_secs(1))
        }
        // The renewal comes long after the last fault.
        Exemption::StaleLeader => {
            let renewal = &mut operations[excused.expect("a request")];
            renewal.invoked = last_event.after(TOO_LONG);
            renewal.completed = renewal.invoked.after(INSTANT);
        }
        // The lease is gone before even the successor's deadline.
        Exemption::DeposedRenewal => {
            let renewed = operations[waived.operations[0].0 as usize].completed;
            let end = &mut operations[excused.expect("a request")];
            end.invoked = renewed.after(Duration::from_secs(26));
            end.completed = end.invoked.after(INSTANT);
        }
        _ => change_cause(exemption, record),
    }
}

/// Edits the record so that the exemption's cause does not explain what it excused any more.
fn change_cause(exemption: Exemption, record: &mut RunRecord) {
    let operations = &mut record.history.operations;
    match exemption {
        Exemption::ForcedNewCluster => record.internals.discarded = None,
        // The clock is wrong only after the process has started.
        Exemption::RepeatedWallTime => {
            let events = &mut record.observed.history.nemesis_events;
            let at = events.iter().position(|it| it.faults().any(|it| it.kind == FaultKind::Clock));
            let mut freeze = events.remove(at.expect("the scenario has one"));
            freeze.at = record.observed.history.ended;
            events.push(freeze);
        }
        Exemption::Quota => {
            record.history.processes.iter_mut().for_each(|it| it.settings.quota_bytes = 1 << 30);
        }
        Exemption::SlowReader | Exemption::FutureRevision => {
            for operation in operations {
                match &mut operation.call {
                    Call::Watch(watch) if exemption == Exemption::SlowReader => {
                        watch.drain_bytes_per_s = 0;
                    }
                    Call::Watch(watch) => watch.start_revision = watch.start_revision.min(1),
                    _ => {}
                }
            }
        }
        Exemption::ExpiryInFlight => {
            let mut log = record.observed.internals.committed.iter_mut();
            let expiry = log.find(|it| matches!(it.command, Command::LeaseExpired { .. }));
            expiry.expect("the lease expires").at = record.observed.history.ended;
            record
                .history
                .nemesis_events
                .retain(|it| it.faults().all(|it| it.kind != FaultKind::Link));
        }
        // The change is about another key.
        Exemption::UnknownAuthChange => {
            for operation in operations {
                if let Call::Auth(change) = &mut operation.call
                    && let AuthCall::RoleGrant { key, .. } = &mut **change
                {
                    *key = Blob::text("l");
                }
            }
        }
        Exemption::BitRot => {
            let sample =
                record.internals.samples.iter_mut().rfind(|sample| sample.member == MemberIndex(2));
            let value = &mut sample.expect("it runs at the end").keys[0].value;
            let mut bytes = value.0.to_vec();
            bytes[0] ^= 0b11;
            *value = Blob(bytes.as_slice().into());
        }
        Exemption::DiskError
        | Exemption::DamagedFiles
        | Exemption::Removed
        | Exemption::FailedJoin => {
            let exit = &mut record.history.exits[0];
            (exit.code, exit.reason) = (2, "tocommit(9) is out of range [lastIndex(7)]".to_owned());
        }
        other => unreachable!("{other:?} needs a defect just outside it"),
    }
}

/// Adds a read that is invoked just after `after`, and times out just after its deadline.
fn hang(record: &mut RunRecord, member: usize, after: Time) {
    fail(record, member, after, TOO_LONG);
}

fn fail(record: &mut RunRecord, member: usize, after: Time, takes: Duration) {
    let call = Call::Range(Range { key: Blob::text("k"), ..Range::default() });
    add(record, member, call, after.after(INSTANT), takes);
}

fn add(record: &mut RunRecord, member: usize, call: Call, invoked: Time, takes: Duration) {
    let history = &mut record.history;
    let id = OpId(history.operations.len() as u32);
    let client = ClientId(u32::MAX);
    let completed = invoked.after(takes);
    let outcome = Some(Outcome::Fail("context deadline exceeded".to_owned()));
    history.operations.push(Operation {
        id,
        client,
        member: MemberIndex(member),
        invoked,
        call,
        completed,
        outcome,
        login: None,
        sequence: Default::default(),
    });
}

#[test]
fn an_option_withholds_an_exemption() {
    let text = format!("option without-exemption=paused\n{}", scenario(Exemption::Paused));
    assert_eq!(simulate(&text, 1).signature, "responsiveness/hangs");
}

#[test]
fn a_disk_error_excuses_no_exit_until_it_has_occurred_and_no_other_exit() {
    let verdict = |fault: &str| {
        let start = "cluster n1 n2 n3\nstart all\nexpect all ready\nput k v\nkill n1";
        simulate(&format!("{start}\ndisk n1 {fault}\nstart n1 election-timeout=1\nwait 1s\n"), 1)
    };
    for fault in ["write-error", "sync-error", "read-error", "full", "read-only", "rot"] {
        let record = verdict(fault);
        assert_eq!(record.signature, "process/unexpected-exit", "{fault}");
        assert!(fault != "write-error" || record.history.exits[0].causes.is_empty());
    }
}

#[test]
fn an_exit_at_the_very_end_of_a_run_is_found() {
    let text = "cluster n1 n2 n3\nstart all\nput k v\nrestart n1 election-timeout=1\ncheck all\n";
    assert_eq!(simulate(text, 1).signature, "process/unexpected-exit");
}

#[test]
fn a_write_that_a_forced_new_cluster_discards_is_found() {
    let text = scenario(Exemption::ForcedNewCluster).replace("kill all", "put lost v\nkill all");
    let record = simulate(&text, 1);
    assert!(record.internals.discarded.is_some());
    assert!(record.signature.starts_with("linearizability/"), "{}", record.signature);
}

#[test]
fn no_kind_of_call_may_hang_in_a_healed_cluster() {
    let text = "cluster n1 n2 n3\nstart all\nput k v\nclock n1 jump=+1h\npause n2\nheal\nconverge\n\
                wait 60s\ncheck all\n";
    let healthy = simulate(text, 1);
    let user = "root".to_owned();
    let password = "root".to_owned();
    for call in [
        Call::Status,
        Call::MemberList { linearizable: true },
        Call::HashKv { revision: 0 },
        Call::Authenticate { user, password },
        Call::Auth(Box::new(AuthCall::Status)),
        Call::Defragment,
        Call::Compact { revision: 2, physical: true },
        Call::Snapshot { into: "monday".to_owned() },
        Call::AlarmList,
        Call::MoveLeader { target: 1 },
        Call::MemberRemove { id: 1 },
        Call::MemberPromote { id: 1 },
    ] {
        let mut record = healthy.clone();
        let invoked = record.history.ended.before(Duration::from_secs(50));
        add(&mut record, 0, call.clone(), invoked, Duration::from_secs(40));
        for internals in [Some(&record.internals), None] {
            let reports = check::all(&record.history, internals, &Selection::all());
            let mut findings = reports.iter().flat_map(|report| &report.findings);
            assert!(findings.any(|finding| finding.rule.name() == "hangs"), "{call:?} may hang");
        }
    }
}

#[test]
fn obligations_are_counted_in_every_quiet_period() {
    let period = "pause n1\nheal\nconverge\n";
    let start = "option recovery=2s\ncluster n1\nstart all\nworkload watch open=60s\nrun 1s\n";
    let record = simulate(&format!("{start}{period}{period}check all\n"), 1);
    let obligations = record.obligations();
    assert_eq!(obligations["recovery/no-leader"].checked, 2);
    // Watches end with the first period.
    assert!(obligations["watch/undelivered"].checked > 0, "{obligations:?}");
}

/// The exemptions that ordinary clients and operators cause, without any fault or overload.
const WITHOUT_FAULTS: [Exemption; 10] = [
    Exemption::Starting,
    Exemption::LeaderTransfer,
    Exemption::MembershipChange,
    Exemption::ClientTimeout,
    Exemption::Quota,
    Exemption::SlowReader,
    Exemption::FutureRevision,
    Exemption::CompactedObserver,
    Exemption::ExpiryInFlight,
    Exemption::Removed,
];

#[test]
fn a_run_without_faults_uses_no_exemption_that_stands_for_one() {
    let workloads =
        ["register", "watch", "lease", "lock", "election", "kubernetes", "mixed", "monitor"];
    let scripts = workloads
        .map(|it| format!("cluster n1 n2 n3\nstart all\nworkload {it}\nrun 5s\ncheck all\n"));
    let calm = include_str!("../../../../scenarios/operations/requests/every-answer.scenario");
    for text in scripts.iter().map(String::as_str).chain([calm]) {
        let record = simulate(text, 1);
        assert_eq!(record.verdict, Verdict::Passed, "{text}{:?}", record.findings);
        let mut waived = record.checks.iter().flat_map(|it| &it.waived);
        assert!(
            waived.all(|it| WITHOUT_FAULTS.contains(&Exemption::named(&it.exemption).unwrap())),
            "{text}{:#?}",
            record.waivers()
        );
    }
}

#[test]
fn a_waiver_cites_its_event() {
    let waivers = simulate(&scenario(Exemption::Paused), 1).waivers();
    assert!(
        waivers.iter().any(|it| it.contains("not-serving by the exemption paused, after `pause n")),
        "{waivers:?}"
    );
}
