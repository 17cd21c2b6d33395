//! A `detsim` with a workload, a nemesis and a checker of its own. docs/extending.md explains it.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use detsim::capability::Capability;
use detsim::fault::MessageClass;
use detsim::language::ast::{Action, Direction};
use detsim::language::value::{Entry, Parameter, Settings, ValueType};
use detsim::record::{
    Blob, Body, Call, CheckReport, Compare, Finding, History, Internals, Operation, Operator,
    Outcome, Put, Range, Reply, Severity, Target, Txn, TxnOp,
};
use detsim::run::nemesis::{EVERY, FOR, Parts, View};
use detsim::run::{Registry, RegistryError};
use detsim::seed::Stream;
use detsim::workload::{Clients, Pace, Workload};

const KEY: &str = "counter";

const COUNTER: Entry = Entry {
    name: "counter",
    meaning: "one client for each of three members reads a counter and writes the next number",
    parameters: &[Parameter {
        name: "guard",
        kind: ValueType::Words(&["mod-revision", "none"]),
        default: "mod-revision",
        meaning: "what the write compares",
    }],
    needs: &[],
};

struct Counter {
    is_guarded: bool,
}

impl Counter {
    fn build(settings: &Settings) -> Box<dyn Workload> {
        Box::new(Counter { is_guarded: settings.words("guard") != ["none"] })
    }

    fn increment(&self, count: u64, mod_revision: i64) -> Call {
        let key = Blob::text(KEY);
        let value = Blob::text(&(count + 1).to_string());
        let operator = Operator::Equal;
        let target = Target::Mod(mod_revision);
        let guard = Compare { key: key.clone(), range_end: Blob::default(), operator, target };
        let compare = self.is_guarded.then_some(guard).into_iter().collect();
        let success = vec![TxnOp::Put(Put { key, value, ..Put::default() })];
        Call::Txn(Box::new(Txn { compare, success, failure: Vec::new() }))
    }
}

impl Workload for Counter {
    fn slots(&self) -> usize {
        3
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        (0..self.slots()).for_each(|slot| self.woken(slot, clients));
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let read = Range { key: Blob::text(KEY), ..Range::default() };
        clients.invoke(slot, clients.member(slot), Call::Range(read));
    }

    fn completed(&mut self, slot: usize, _: &Operation, of: &Outcome, clients: &mut dyn Clients) {
        let Outcome::Ok(Reply { body: Body::Range(range), .. }) = of else {
            return Pace::new(20, self.slots()).rest(slot, clients);
        };
        let (count, revision) = range.kvs.first().map_or((0, 0), |kv| {
            (String::from_utf8_lossy(&kv.value.0).parse().expect("a number"), kv.mod_revision)
        });
        clients.invoke(slot, clients.member(slot), self.increment(count, revision));
    }
}

const DEAF_LEADER: Entry = Entry {
    name: "deaf-leader",
    meaning: "the leader can send, but receives nothing",
    parameters: &[EVERY, FOR],
    needs: &[Capability::LinkFaults],
};

fn deaf_leader(_: &Settings, view: &View, _: &mut Stream, lasts: Duration) -> Parts {
    let Some(leader) = view.leader.filter(|_| !view.has_peer_link_faults) else {
        return Vec::new();
    };
    let links = view.sides(&view.others(&[leader]), &[leader], Direction::OneWay);
    vec![
        (Duration::ZERO, Action::Partition(links.clone(), MessageClass::All)),
        (lasts, Action::Heal(Some(links))),
    ]
}

fn increments(history: &History, _: Option<&Internals>, report: &mut CheckReport) {
    let mut writers = BTreeMap::new();
    for operation in &history.operations {
        if let Call::Txn(txn) = &operation.call
            && let Some(Outcome::Ok(reply)) = &operation.outcome
            && matches!(&reply.body, Body::Txn(it) if it.succeeded)
            && let [TxnOp::Put(put)] = &txn.success[..]
            && put.key == Blob::text(KEY)
            && let Some(earlier) = writers.insert(&put.value, operation.id)
        {
            let rule = (report.checker.as_str(), "duplicate-number");
            let text = "two increments were acknowledged with the same number".to_owned();
            report.add(Finding {
                operations: vec![earlier, operation.id],
                ..Finding::without_evidence(rule, Severity::Safety, text, operation.completed)
            });
        }
    }
    report.checked.push(format!("{} numbers were each written once", writers.len()));
}

fn main() -> Result<ExitCode, RegistryError> {
    let registry = Registry::BUILT_IN
        .with_workload(COUNTER, Counter::build)?
        .with_nemesis(DEAF_LEADER, deaf_leader)?
        .with_checker("increments", increments)?;
    Ok(detsim_cli::main(registry))
}
