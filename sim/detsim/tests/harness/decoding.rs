//! Tests that neither a limit of detcd nor something that detsim cannot decode is a violation.

use detsim::Json;
use detsim_record::{Call, Command, Observed, Outcome, RunRecord, Txn, TxnOp, Verdict};
use detsim_spec::errors::CONNECTION_LOST;

use crate::answers::{fails, judged, last, passing, spoil_value};
use crate::exemptions::simulate;

#[test]
fn deeply_nested_transactions_pass_in_every_encoding_and_their_records_are_read() {
    let nested = |depth: usize| {
        let (open, close) = ("txn then ( ".repeat(depth - 1), " )".repeat(depth - 1));
        format!("{open}txn then put k {depth} and get k{close}\nget k; expect value={depth}\n")
    };
    let lines = [2, 32, 33, 43, 49, 50, 51, 100].map(nested).concat();
    for option in ["", "option wire=bytes", "option wire=bytes gateway"] {
        let run =
            simulate(&format!("{option}\ncluster n1 n2 n3\nstart all\n{lines}check all\n"), 1);
        assert_eq!(run.verdict, Verdict::Passed, "{option}: {}{:?}", run.reason, run.findings);
        assert!(RunRecord::from_json(&run.to_json()).unwrap().history == run.history);
    }
}

#[test]
fn only_detcd_may_refuse_a_transaction_for_its_depth() {
    let run = passing("get k");
    for (depth, release, verdict) in [
        (130, None, Verdict::Passed),
        (129, None, Verdict::Safety),
        (130, detsim_record::Release::parse("3.7.5"), Verdict::Safety),
    ] {
        let refused = judged(&run, |history| {
            let around = |txn, _| Txn { success: vec![TxnOp::Txn(txn)], ..Txn::default() };
            last(history).call = Call::Txn((1..depth).fold(Txn::default(), around).into());
            fails("too many operations in txn request")(history);
            history.settings.max_txn_ops = 1_000;
            history.processes[0].settings.max_txn_ops = 1_000;
            history.processes[0].release = release;
        });
        assert_eq!(refused.map(|it| it.verdict), [verdict; 2], "{depth} {release:?}");
    }
}

#[test]
fn an_entry_that_cannot_be_decoded_leaves_the_run_undecided_and_hides_no_earlier_response() {
    let mut observed: Observed = passing("put k a\nget k\nwait 1s\nput k b\nget k").observed;
    let is_put = |command: &Command| matches!(command, Command::Client(Call::Put(_)));
    let entry = observed.internals.committed.iter_mut().rfind(|it| is_put(&it.command)).unwrap();
    (entry.command, entry.op) = (Command::Undecoded, None);
    let run = detsim::run::judge(&detsim::run::Registry::BUILT_IN, observed);
    assert_eq!(run.verdict, Verdict::Undecided, "{:?}", run.findings);
    assert!(run.reason.contains("--accept undecoded-data"), "{}", run.reason);
    let [earlier, _] = judged(&run, |history| {
        let later = history.operations.split_off(2);
        spoil_value(history);
        history.operations.extend(later);
    });
    assert_eq!(earlier.verdict, Verdict::Safety);
}

#[test]
fn a_response_that_cannot_be_decoded_leaves_the_run_undecided() {
    let run = passing("wait 20s\nget k");
    for is_undecoded in [false, true] {
        let runs = judged(&run, |history| {
            let read = last(history);
            read.outcome = Some(Outcome::Fail(CONNECTION_LOST.to_owned()));
            let undecoded = (read.id, "it is truncated".to_owned());
            history.undecoded.extend(is_undecoded.then_some(undecoded));
        });
        for run in runs {
            // Without that reason, a healthy member has dropped its first connection.
            assert_eq!(run.findings.is_empty(), is_undecoded, "{:?}", run.findings);
            assert_eq!(run.reason.contains("it is truncated"), is_undecoded, "{}", run.reason);
        }
    }
}

#[test]
fn bcrypt_reads_72_bytes_of_a_password() {
    let longest = "x".repeat(72);
    passing(&format!(
        "wait 5s\nuser add root password={longest}y; expect error\nuser add root password={longest}\n\
         user grant root root\nauth enable\nlogin root password={longest}z"
    ));
}

#[test]
fn a_statement_whose_response_cannot_be_decoded_is_not_unmet() {
    let run = simulate("cluster n1\nstart n1\nget k; expect value=a\ncheck all\n", 1);
    assert_eq!(run.verdict, Verdict::Unmet);
    let undecoded = (run.findings[0].operations[0], "it is truncated".to_owned());
    let runs = judged(&run, |history| history.undecoded.push(undecoded.clone()));
    assert_eq!(runs.map(|it| it.verdict), [Verdict::Undecided; 2]);
}
