//! Refuses scripts that could affect an existing cluster beyond the run's own keys. This is decided
//! before anything is sent.

use detsim_language::Script;
use detsim_language::ast::{Action, Expect, Named, Request, Statement};

/// The reason for refusing a statement that has no more specific one.
const CHANGES: &str = "it would change the cluster, or needs control over its members";

/// Describes the first statement that may not run against an external cluster, with its line and
/// the reason. Returns `None` if the script may run.
pub fn refusal(script: &Script) -> Option<String> {
    script.steps().iter().find_map(|step| {
        let why = why_not(step.statement)?;
        let location = step.location().map_or_else(String::new, |line| format!("{line}: "));
        Some(format!("{location}`{}` is refused with --endpoints: {why}", step.statement))
    })
}

/// The reason for refusing a statement, if there is one. Unknown kinds of statements are refused.
fn why_not(statement: &Statement) -> Option<&'static str> {
    match statement {
        Statement::Cluster { flags, .. } if !flags.is_empty() => {
            Some("the members already run with their own flags: remove the flags from this line")
        }
        // The members already run, so the world ignores a plain `start`.
        Statement::Do(Action::Start(start)) if !start.wipe && start.flags.is_empty() => None,
        Statement::Workload(workload) => why_not_workload(workload),
        Statement::Operation(operation) => match operation.request {
            Request::Put { .. }
            | Request::Get { .. }
            | Request::Delete { .. }
            | Request::Txn { .. } => None,
            _ => Some("only `put`, `get`, `delete` and `txn` are confined to the run's own keys"),
        },
        Statement::Option(options) if options.has("dialects") || options.has("gateway") => Some(
            "clients speak only plain gRPC to an existing cluster: remove `dialects` and `gateway`",
        ),
        Statement::Expect(
            Expect::Ready { .. } | Expect::Performance(_) | Expect::Finding(_) | Expect::Checked(_),
        )
        | Statement::Cluster { .. }
        | Statement::Option(_)
        | Statement::Seed(_)
        | Statement::Run(_)
        | Statement::Wait(_)
        | Statement::WarmUp(_)
        | Statement::Settle
        | Statement::Check { .. }
        | Statement::Allow(_) => None,
        _ => Some(CHANGES),
    }
}

fn why_not_workload(Named { kind, settings }: &Named) -> Option<&'static str> {
    match kind.as_str() {
        "watch" if settings.has("compact") => {
            Some("it would compact the cluster: remove `compact=`")
        }
        "kubernetes" if settings.number("compactors") != Some(0) => {
            Some("it would compact the cluster: add `compactors=0`")
        }
        "kv" | "register" | "set" | "append" | "wr" | "watch" | "kubernetes" => None,
        _ => Some(
            "only `kv`, `register`, `set`, `append`, `wr`, `watch` and `kubernetes` are \
             confined to the run's own keys",
        ),
    }
}

#[cfg(test)]
mod tests {
    use detsim_harness::run::Registry;

    use super::*;

    #[test]
    fn whatever_reaches_beyond_the_own_keys_is_refused_with_its_line() {
        let of = |line: &str| {
            let text = format!("cluster n1 n2\nstart all\n{line}\nrun 20s\ncheck all\n");
            refusal(&Registry::BUILT_IN.parse("test", &text).expect("it is a scenario"))
        };
        for line in ["workload register", "workload kubernetes compactors=0", "delete a prefix"] {
            assert_eq!(of(line), None);
        }
        let changes = [
            "compact",
            "defragment",
            "kill n1",
            "at 1s put a b",
            "nemesis kill",
            "member-remove n2",
        ];
        for line in
            changes.into_iter().chain(["workload mixed", "workload kubernetes", "workload auth"])
        {
            assert!(
                of(line).is_some_and(|it| it.starts_with("line 3: ")),
                "{line}: {:?}",
                of(line)
            );
        }
    }
}
