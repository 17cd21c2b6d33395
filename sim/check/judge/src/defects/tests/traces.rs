//! Tests that a crash or a hang is excused only by its own message and stack, on a stock release.

use detsim_record::{Deviation, DeviationKind, Ending, Environment, ServerBinary, Stack};

use super::*;

const NIL: &str = "runtime error: invalid memory address or nil pointer dereference";
const PROPOSAL: &str = "etcdserver.(*EtcdServer).processInternalRaftRequestOnce";
const COMPACT: &str = "etcdserver.(*EtcdServer).Compact";
const COMPACTOR: &str = "etcdserver/api/v3compactor.(*Periodic).Run.func1";
const HANDLER: &str = "etcdserverpb._KV_Compact_Handler";

fn stack(functions: &[&str]) -> Vec<Stack> {
    let module =
        |name: &str| if name.starts_with("go.") { "" } else { "go.etcd.io/etcd/server/v3/" };
    vec![functions.iter().map(|name| format!("{}{name}", module(name))).collect()]
}

fn crash(reason: &str, functions: &[&str]) -> RunRecord {
    let mut script = Script::new();
    let exit = ProcessExit { at: us(5), code: 2, reason: reason.to_owned(), ..Default::default() };
    script.history.exits.push(ProcessExit { stacks: stack(functions), ..exit });
    judged(script, ("3.7.5", "process", "unfixed"))
}

fn hang(functions: &[&str]) -> RunRecord {
    let mut run = judged(Script::new(), ("3.7.5", "process", "unfixed"));
    let deviation =
        Deviation::new(us(5), DeviationKind::StillRunning(MemberIndex(0)), String::new());
    run.execution.deviations.push(Deviation { stacks: stack(functions), ..deviation });
    run.execution.ending = Ending::CutShort("it stopped before `start n1`".to_owned());
    crate::judge(run.observed, &[])
}

/// The known bug for which a run was accepted.
#[track_caller]
fn accepted(run: &RunRecord) -> &str {
    assert_eq!(run.verdict, Verdict::Accepted);
    &run.labels[0].defect
}

#[test]
fn a_known_crash_needs_both_its_message_and_its_stack() {
    assert_eq!(accepted(&crash(NIL, &[PROPOSAL, COMPACT, COMPACTOR])), "compactor-crash");
    let campaign = ["(*zapRaftLogger).Panicf", "(*raft).hasUnappliedConfChanges"];
    assert_eq!(accepted(&crash("error scanning unapplied entries", &campaign)), "campaign-crash");
    let reading = [
        "x/bbolt.(*Tx).Bucket",
        "storage/backend.(*batchTx).UnsafeRange",
        "api/v3rpc.(*kvServer).x",
    ];
    assert_eq!(accepted(&crash(NIL, &reading)), "request-crash");
    for (reason, functions) in [
        ("index out of range", &[PROPOSAL, COMPACT, COMPACTOR][..]),
        (NIL, &[PROPOSAL, COMPACT, HANDLER]),
        (NIL, &["wait.(*list).Register", PROPOSAL, COMPACT, COMPACTOR]),
        (NIL, &[COMPACT, HANDLER]),
        (NIL, &reading[..2]),
        (NIL, &[]),
    ] {
        assert_eq!(crash(reason, functions).verdict, Verdict::Crash, "{reason} {functions:?}");
    }
}

#[test]
fn a_stop_that_hangs_is_known_only_in_its_own_place() {
    assert_eq!(accepted(&hang(&[COMPACT, HANDLER])), "stop-hangs");
    let flush = "go.opentelemetry.io/otel/sdk/trace.(*batchSpanProcessor).Shutdown";
    let close = "embed.(*tracingExporter).Close";
    assert_eq!(accepted(&hang(&[flush, close])), "tracing-stop");
    for functions in [&[PROPOSAL, COMPACT, HANDLER][..], &[COMPACT, COMPACTOR], &[]] {
        assert_eq!(hang(functions).verdict, Verdict::Liveness, "{functions:?}");
    }
}

#[test]
fn the_users_own_build_gets_the_label_but_is_excused_only_by_its_name() {
    for run in [crash(NIL, &[PROPOSAL, COMPACTOR]), hang(&[COMPACT, HANDLER])] {
        let again = |origin: Option<&str>, accepted: &str| {
            let name = "etcd".to_owned();
            let version = "3.7.5".to_owned();
            let origin = origin.map(str::to_owned);
            let servers = vec![ServerBinary { name, version, sha256: None, origin, path: None }];
            let mut run = run.clone();
            run.environment = Some(Environment { servers, ..Environment::default() });
            run.policy.accepted = vec![accepted.to_owned()];
            crate::judge(run.observed, &[])
        };
        assert_eq!(again(Some("official"), "unfixed").verdict, Verdict::Accepted);
        let patched = again(None, "unfixed");
        assert!(patched.verdict > Verdict::Undecided && patched.labels.len() == 1);
        assert_eq!(again(None, &patched.labels[0].defect).verdict, Verdict::Accepted);
    }
}
