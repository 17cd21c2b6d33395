//! Writes the end of a generated scenario: the cluster must recover from the faults, survive a
//! crash of all its members, and still have all of its data.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::ast::{Action, Answer, Extent, Named, Operation, Request, Statement, Target};
use detsim_language::value::{Settings, Value};

use super::{Scale, Swarm};

/// At a scale where clients stop early, one seed in this many keeps a light workload until the
/// recovery deadline.
const QUIET_CLIENTS_ONE_IN: u64 = 12;

impl Swarm {
    /// Heals all faults, and requires the cluster to recover, before and after a restart.
    /// `without` names the nemeses that the restart must not use.
    pub(super) fn ending(&self, streams: &Streams, without: &[&str]) -> Vec<Statement> {
        let mut statements = vec![Statement::Do(Action::Heal(None))];
        if self.scale.saves_requests {
            // The clients run on briefly, to overlap with the start of the recovery. They then
            // stop, because their requests cost real servers much CPU time.
            statements.extend([Statement::Wait(Duration::from_millis(500)), Statement::Settle]);
            if streams.stream("swarm/quiet-clients").one_in(QUIET_CLIENTS_ONE_IN) {
                let settings = Settings::of([("rate", Value::Rate(4))]);
                statements.push(Statement::Workload(Named { kind: "wr".to_owned(), settings }));
            }
        }
        statements.push(Statement::Converge { within: None, except: Vec::new() });
        let restart = final_restart(streams, self.scale, without);
        statements.extend(restart.into_iter().filter_map(|statement| self.fit(statement)));
        statements.push(Statement::Converge { within: None, except: Vec::new() });
        statements.extend(read_all());
        statements.push(Statement::Check { checkers: Vec::new() });
        statements
    }
}

/// The statements that crash and restart all members after recovery. Bad state on disk shows only
/// at startup.
fn final_restart(streams: &Streams, scale: &Scale, without: &[&str]) -> Vec<Statement> {
    let possible: Vec<_> =
        scale.last_stops.iter().copied().filter(|(_, kind)| !without.contains(kind)).collect();
    if possible.is_empty() {
        return Vec::new();
    }
    let kind = (*streams.stream("swarm/start-again").weigh(&possible)).to_owned();
    let millis = Duration::from_millis;
    let mut settings = Settings::of([
        ("targets", Value::word("all")),
        ("every", Value::Span(millis(50), millis(200))),
    ]);
    // A restart has no downtime.
    if kind != "restart" {
        settings.set("for", Value::Span(millis(10), millis(1_000)));
    }
    // The run is longer than the longest wait, so the nemesis strikes at least once.
    let crashes = Statement::Nemesis(Named { kind, settings });
    vec![crashes, Statement::Run(millis(300)), Statement::Do(Action::Heal(None))]
}

/// Reads all keys at the end, to expose lost writes that no client read back. One read is
/// linearizable, and the other is served locally by any member.
fn read_all() -> [Statement; 2] {
    let local = Settings::of([("serializable", Value::Switch)]);
    [(Settings::default(), None), (local, Some(Target::Any))].map(|(how, via)| {
        let request = Request::Get {
            key: "\0".to_owned(),
            extent: Extent::To("\0".to_owned()),
            revision: 0.into(),
            how,
        };
        Statement::Operation(Operation {
            via,
            expect: vec![Answer::Any],
            ..Operation::new(request)
        })
    })
}
