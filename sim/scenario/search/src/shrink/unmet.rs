//! Shrinking for a failed expectation.
//!
//! A checker's finding is a bug in any run, but an expectation makes sense only in its own script.
//! For example, `get k; expect value=v` also fails without the `put`, and `expect leader` fails
//! without the `heal`. So the lines that the expectation depends on are kept, and the cluster of a
//! smaller run must be no worse off when the expectation is checked.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_harness::run::failed_at;
use detsim_language::Script;
use detsim_language::ast::{
    Answer, Expect, Extent, Operation, Request, Statement, Target, WatchEnd,
};
use detsim_record::{Call, FaultKind, LastingFault, LinkEnd, PerMember, RunRecord, Time, Verdict};

/// A cluster is assumed to have fully recovered this long after its last fault.
const RECOVERED: Duration = Duration::from_secs(10);
/// A smaller run may give the cluster this much less time to recover, because omitted requests took
/// time too.
const SLACK: Duration = Duration::from_millis(200);

/// The indices of the plan's statements that its failed expectation depends on, including the
/// expectation. If no single statement failed, as with `expect finding`, all indices are returned.
pub fn needed(plan: &Script) -> BTreeSet<usize> {
    let statements: Vec<&Statement> = plan.statements().collect();
    let Some(at) = failed_at(plan).filter(|at| *at < statements.len()) else {
        return (0..statements.len()).collect();
    };
    let earlier = &statements[..at];
    let unmet = statements[at];
    let grants =
        |statement: &&Statement| matches!(statement.request(), Some(Request::LeaseGrant { .. }));
    let has_leases = earlier.iter().any(grants);
    let is_needed = |statement: &Statement| match statement {
        // Waits are needed, because leases expire during them.
        Statement::Wait(_) | Statement::Run(_) if has_leases => true,
        _ if statement.request().is_some_and(is_standalone_read) => false,
        _ => depends_on(unmet, statement),
    };
    (0..at).filter(|at| is_needed(earlier[*at])).chain([at]).collect()
}

/// Whether a request is a read that no later line can depend on.
fn is_standalone_read(request: &Request) -> bool {
    matches!(request, Request::Get { .. } | Request::Watch { end: WatchEnd::After(_), .. })
}

/// Whether a correct cluster might not meet an expectation without an earlier statement.
fn depends_on(unmet: &Statement, earlier: &Statement) -> bool {
    let is_write = matches!(
        earlier.request(),
        Some(Request::Put { .. } | Request::Delete { .. } | Request::Txn { .. })
    );
    let is_load = is_write || matches!(earlier, Statement::Workload(_));
    // Any request but a write, such as a lease grant or a membership change, may prepare the state
    // that an expectation assumes. So may a restore.
    let sets_up =
        earlier.request().is_some() && !is_write || matches!(earlier, Statement::Restore(_));
    match unmet {
        Statement::Operation(operation) if operation.expect.iter().any(may_reflect_fault) => true,
        Statement::Operation(operation) => sets_up || is_write && may_see(operation, earlier),
        Statement::Expect(Expect::Leader { among, .. }) if among == &[Target::All] => sets_up,
        Statement::Expect(
            Expect::Running { .. }
            | Expect::Ready { .. }
            | Expect::Resumes { .. }
            | Expect::Objects(_)
            | Expect::Reconciled
            | Expect::NoLog { .. }
            | Expect::SameData { .. }
            | Expect::SameCluster { .. }
            | Expect::TermBelow(_)
            | Expect::ReadsSucceed,
        ) => sets_up,
        // A performance expectation applies to a given cluster under a given load.
        Statement::Expect(Expect::Performance(_)) => matches!(
            earlier,
            Statement::Option(_) | Statement::Cluster { .. } | Statement::Workload(_)
        ),
        // These expectations depend on faults and flags, but not on the load.
        Statement::Expect(
            Expect::Leader { .. }
            | Expect::NoLeader { .. }
            | Expect::Members { .. }
            | Expect::StoredMembers { .. }
            | Expect::DifferentCluster { .. },
        ) => !is_load,
        // Nothing is known about any other statement, so all earlier lines are kept.
        _ => true,
    }
}

/// Whether an expected response may be one that a healthy cluster would not give.
fn may_reflect_fault(answer: &Answer) -> bool {
    // A field or a metric can reflect anything that has happened, so these count too.
    use Answer::{Alarm, Code, Error, Fail, Field, Metric, NoMetric, Unknown};
    matches!(
        answer,
        Fail(_) | Unknown(_) | Error(_) | Alarm(_) | Code(_) | Field(_) | Metric(_) | NoMetric(_)
    )
}

/// Whether what an operation expects may depend on an earlier write.
fn may_see(operation: &Operation, write: &Statement) -> bool {
    // Every write advances the revision.
    if operation.expect.iter().any(|answer| matches!(answer, Answer::Revision(_))) {
        return true;
    }
    let (key, extent) = match &operation.request {
        // A read at a given revision depends on all the writes that lead up to that revision.
        Request::Get { revision, .. } if *revision != 0.into() => return true,
        Request::Get { .. } | Request::Put { .. } | Request::Delete { .. }
            if operation.expect.iter().all(|answer| *answer == Answer::Ok) =>
        {
            return false;
        }
        Request::Get { key, extent, .. } | Request::Delete { key, extent, .. } => (key, extent),
        Request::Put { key, .. } => (key, &Extent::Key),
        _ => return true,
    };
    match write.request() {
        Some(
            Request::Put { key: written, .. }
            | Request::Delete { key: written, extent: Extent::Key, .. },
        ) => match extent {
            Extent::Key => written == key,
            Extent::Prefix => written.starts_with(key.as_str()),
            Extent::To(end) => key <= written && (written < end || end == "\0"),
        },
        _ => true,
    }
}

/// Whether a correct member may answer a call with old data while there is a fault.
fn may_lag(call: &Call) -> bool {
    match call {
        Call::Range(range) => range.serializable,
        Call::Watch(_) => true,
        _ => false,
    }
}

/// A failed expectation, and the state of the cluster when it was checked.
#[derive(Clone, Debug)]
pub struct Unmet {
    /// The statement that failed, or `None` if no single one did.
    statement: Option<Statement>,
    /// The response that was found, if the expectation was about a request.
    answer: Option<String>,
    /// `None` for a wrong response to a linearizable request, which no fault excuses.
    strain: Option<Strain>,
}

/// The faults that a cluster has to cope with at one moment.
#[derive(Clone, Debug)]
pub struct Strain {
    members: usize,
    /// The active faults, each with its member or link. The kind is `None` for a member that is
    /// down. Members are given by name, because their indices change when an edit removes one.
    faults: BTreeSet<(Option<FaultKind>, String)>,
    /// Whether the cluster was disturbed at any earlier time.
    is_recovering: bool,
    /// The time since a fault or a process began or ended.
    undisturbed: Duration,
    /// Whether some member has become ready.
    has_served: bool,
}

impl Unmet {
    /// Returns `None` unless the run has failed because of an expectation.
    pub fn of(record: &RunRecord, plan: &Script) -> Option<Unmet> {
        if record.verdict != Verdict::Unmet {
            return None;
        }
        let finding = record.primary()?;
        let statement = failed_at(plan).and_then(|at| plan.statements().nth(at)).cloned();
        let mut answer = None;
        let mut is_inexcusable = false;
        if statement.as_ref().and_then(Statement::request).is_some() {
            let mut deviations = record.execution.deviations.iter();
            answer = deviations
                .find(|own| own.at == finding.at && own.operations == finding.operations)
                .and_then(|own| own.response.clone());
            is_inexcusable = finding.operations.iter().any(|op| {
                let operation = record.history.operation(*op);
                operation.has_succeeded() && !may_lag(&operation.call)
            });
        }
        let strain = (!is_inexcusable).then(|| Strain::of(record, finding.at));
        Some(Unmet { statement, answer, strain })
    }

    /// Whether a smaller run fails the same expectation in the same way, under conditions that are
    /// no harder.
    pub fn is_kept_by(&self, smaller: &Unmet) -> bool {
        let is_as_easy = match (&self.strain, &smaller.strain) {
            (Some(strain), Some(smaller)) => smaller.is_at_most(strain),
            // A failure that no fault excuses is valid under any conditions. If the original is
            // such a failure, the smaller run must be one too.
            (_, smaller) => smaller.is_none(),
        };
        is_as_easy && (&self.statement, &self.answer) == (&smaller.statement, &smaller.answer)
    }
}

impl Strain {
    pub fn of(record: &RunRecord, at: Time) -> Strain {
        let history = &record.history;
        let name =
            |end: LinkEnd| end.map_or("clients", |member| history.members[member].0.as_str());
        let facts = history.facts();
        let up = facts.processes.running(at);
        let down = history.members.indices().filter(|member| !up.contains(member));
        let mut faults: BTreeSet<_> =
            down.map(|member| (None, name(Some(member)).to_owned())).collect();
        let active = facts.faults.lasting.iter().filter(|fault| fault.from < at && at <= fault.to);
        for LastingFault { fault, .. } in active {
            let members = fault.members.iter().map(|member| name(Some(*member)).to_owned());
            let links =
                fault.links.iter().map(|(from, to)| format!("{} {}", name(*from), name(*to)));
            faults.extend(members.chain(links).map(|target| (Some(fault.kind), target)));
        }
        let disturbed = facts.disturbances().filter(|when| *when < at).max();
        let started = facts.processes.uptimes.iter().map(|up| up.from).rfind(|when| *when < at);
        Strain {
            members: history.members.len(),
            faults,
            is_recovering: disturbed.is_some(),
            undisturbed: at.since(disturbed.max(started).unwrap_or(Time::ZERO)),
            has_served: record.internals.ready.iter().any(|ready| ready.at < at),
        }
    }

    /// Whether each of the active faults is also active in `other`.
    pub fn has_only_faults_of(&self, other: &Strain) -> bool {
        self.faults.is_subset(&other.faults)
    }

    /// Whether these conditions are no harder on a cluster than the `other` ones.
    fn is_at_most(&self, other: &Strain) -> bool {
        let is_healthy = self.faults.is_empty() && !self.is_recovering;
        // The same fault hits a greater share of a smaller cluster, so the sizes must be equal.
        (is_healthy || self.members == other.members)
            && self.has_only_faults_of(other)
            && self.undisturbed + SLACK >= other.undisturbed.min(RECOVERED)
            && (self.has_served || !other.has_served)
    }
}
