//! Tests that checkers catch a member that ignores a flag. Each case runs members with one value of
//! the flag, and then tells the checkers that they had another.

use detsim::check::{self, Selection};
use detsim::language::parse;
use detsim::loop_world;
use detsim::run::{Setup, VOCABULARY, run};
use detsim_record::{Call, ProcessFlags, Retention, RunRecord, Verdict};

const WRITES: &str = "workload register rate=30/s\nrun 15s";
const WORKERS: &str = "user add root password=root\nuser grant root root\nauth enable\n\
                       login root password=root\nworkload auth changes=1/s idle=3s..5s\nrun 20s";

/// The rules that a passing run violates once its record is edited.
fn broken(flags: &str, lines: &str, edit: impl Fn(&mut RunRecord)) -> Vec<String> {
    let text = format!(
        "cluster n1 n2 n3 heartbeat-interval=20 election-timeout=100 bcrypt-cost=4 {flags}\n\
         start all\nexpect all ready\n{lines}\ncheck all"
    );
    let script = &parse("test", &text, VOCABULARY).unwrap_or_else(|errors| panic!("{}", errors[0]));
    let mut record = run(&Setup { scenario: "test", script, seed: 1 }, &mut loop_world(script, 1));
    assert_eq!(record.verdict, Verdict::Passed, "{} {:?}", record.reason, record.findings);
    edit(&mut record);
    let reports = check::all(&record.history, Some(&record.internals), &Selection::all());
    let mut rules: Vec<_> = reports
        .into_iter()
        .flat_map(|it| it.findings)
        .map(|it| it.rule.name().to_owned())
        .collect();
    rules.dedup();
    rules
}

fn told(edit: impl Fn(&mut ProcessFlags)) -> impl Fn(&mut RunRecord) {
    move |record| record.internals.flags.iter_mut().for_each(&edit)
}

#[test]
fn history_is_compacted_neither_early_nor_late() {
    let retention = |flags, claimed| broken(flags, WRITES, told(move |it| it.retention = claimed));
    assert_eq!(
        retention("auto-compaction-retention=1s", Retention::Period(1_300)),
        ["compacted-early"]
    );
    assert_eq!(retention("auto-compaction-retention=1s", Retention::All), ["compacted-early"]);
    assert_eq!(
        retention("auto-compaction-retention=10s", Retention::Period(500)),
        ["compaction-missed"]
    );
    let by_revisions = |kept| {
        let flags = "auto-compaction-mode=revision auto-compaction-retention=100";
        broken(
            flags,
            "workload register rate=2/s\nrun 500s",
            told(move |it| it.retention = Retention::Revisions(kept)),
        )
    };
    assert_eq!(by_revisions(101), ["compacted-early"]);
}

#[test]
fn snapshots_are_taken_and_entries_kept() {
    let found = broken("snapshot-count=200", WRITES, told(|it| it.snapshot_count = 100));
    assert_eq!(found, ["snapshot-missed"]);
    let more = |record: &mut RunRecord| {
        record.internals.measured.iter_mut().for_each(|measured| measured.log.catchup_entries = 40)
    };
    assert_eq!(
        broken("snapshot-count=20 snapshot-catchup-entries=5", WRITES, more),
        ["catchup-cut"]
    );
}

#[test]
fn a_member_that_is_cut_off_keeps_its_term() {
    let lines = "let alone = follower\npartition alone | rest\nwait 1s";
    assert_eq!(broken("pre-vote=false", lines, told(|it| it.pre_vote = true)), ["no-pre-vote"]);
}

#[test]
fn no_larger_request_is_acknowledged() {
    assert_eq!(
        broken("", "put k v size=1000", told(|it| it.max_request_bytes = 1_000)),
        ["too-large"]
    );
}

#[test]
fn no_change_leaves_too_few_voters_that_run() {
    let lines = "let down = follower\nkill down\nwait 8s\nlet other = follower\nmember-remove other via=leader";
    let found =
        broken("strict-reconfig-check=false", lines, told(|it| it.strict_reconfig_check = true));
    assert_eq!(found, ["unsafe-change"]);
}

const IDLE_WATCHES: &str =
    "workload watch watchers=120 avoid=progress-requests rate=4/s keys=4096 open=10s..12s\nrun 12s";

#[test]
fn idle_watches_hear_of_progress() {
    let found = broken(
        "watch-progress-notify-interval=1m",
        IDLE_WATCHES,
        told(|it| it.progress_interval_ms = 1_000),
    );
    assert_eq!(found, ["progress-missed"]);
}

#[test]
fn a_watch_from_the_next_revision_hears_of_progress_once_other_keys_have_changed() {
    let found = broken("watch-progress-notify-interval=1m", IDLE_WATCHES, |record| {
        told(|it| it.progress_interval_ms = 1_000)(record);
        // Only watches without events still ask for notifications, from the next revision.
        let history = &mut record.history;
        for operation in &mut history.operations {
            let Call::Watch(watch) = &mut operation.call else { continue };
            let received =
                Vec::from_iter(history.watched.iter().filter(|it| it.op == operation.id));
            match received[..] {
                [created] if watch.start_revision == 0 => {
                    watch.start_revision = created.message.revision + 1;
                }
                _ => watch.progress_notify = false,
            }
        }
    });
    assert_eq!(found, ["progress-missed"]);
}

#[test]
fn tokens_last_as_long_as_they_should() {
    let ttl = |flags, ms| broken(flags, WORKERS, told(move |it| it.token_ttl_ms = Some(ms)));
    assert_eq!(ttl("auth-token-ttl=10", 1_000), ["token-kept"]);
    assert_eq!(ttl("auth-token-ttl=1", 10_000), ["token-dropped"]);
}
