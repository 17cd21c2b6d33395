//! The verdict on a run: the only place that turns a run's record into findings and decides which
//! of them count.
//!
//! A violation outranks undecided, which outranks passed, as in Jepsen's checkers. If a run ended
//! early, the part that ran is checked, and without a violation its verdict is undecided.

use std::collections::BTreeMap;

use detsim_record::{
    Caveat, Check, CheckReport, Deviation, Ending, Finding, Internals, Label, Observed,
    OmissionKind, Policy, Reason, Remark, Rule, RunRecord, Time, Unchecked, Untested, Verdict,
    diagnosis,
};

use crate::check::{self, Checker, Exemption, Selection, Uninterrupted};
use crate::defects::{self, Cache};
use crate::omissions::{self, Weight};
use crate::refusals::{self, Excuse};

/// How many accepted findings of one known bug a record keeps.
const ACCEPTED_KEPT_MAX: usize = 5;

/// Checks a run, and gives it its verdict. The result depends only on the run's `policy`,
/// `environment`, `execution`, `history` and `internals`. `custom` has the checkers that a library
/// user has added, each with its name.
#[must_use]
pub fn judge(mut observed: Observed, custom: &[(&str, Check)]) -> RunRecord {
    // The calls between applications are judged as operations too.
    if observed.history.between_apps.is_some() {
        observed.history.append_served();
        observed.operations = observed.history.operations.len() as u64;
    }
    let mut run = RunRecord::new(observed, Verdict::Undecided);
    match run.execution.ending.clone() {
        Ending::NotBegun(why) => (run.verdict, run.reason) = (Verdict::Skipped, why),
        Ending::Abandoned(why) => run.reason = why,
        Ending::Broken(what) => {
            run.findings.push(Finding::of(Rule::HarnessBroken, what, Time::ZERO));
            diagnosis::rank(&mut run);
        }
        Ending::Completed | Ending::CutShort(_) | Ending::HarnessError(_) => {
            check_history(&mut run, custom);
            add_comparison(&mut run);
        }
    }
    (run.checked, run.not_checked) = coverage(&run);
    run.remarks.extend_from_slice(&run.observed.execution.substitutions);
    run
}

/// Gives a history of another tool its verdict, from the reports of the checkers that understand
/// it. `doubt` says why an undecided report could not decide.
#[must_use]
pub fn judge_imported(observed: Observed, checks: Vec<CheckReport>, doubt: String) -> RunRecord {
    let mut run = RunRecord { checks, ..RunRecord::new(observed, Verdict::Passed) };
    if run.checks.iter().any(|report| report.undecided) {
        (run.verdict, run.reason) = (Verdict::Undecided, doubt);
    }
    run.findings = run.checks.iter().flat_map(|report| report.findings.clone()).collect();
    (run.checked, run.not_checked) = coverage(&run);
    diagnosis::rank(&mut run);
    run
}

/// Also judges a run by comparing it with the same run without a crash. The two must be alike until
/// the time of the `crash`.
#[must_use]
pub fn judge_against(mut run: RunRecord, reference: &Uninterrupted<'_>, crash: Time) -> RunRecord {
    if matches!(run.execution.ending, Ending::Completed | Ending::CutShort(_)) {
        run.execution.comparison = Some(reference.compare(&run, crash));
        add_comparison(&mut run);
    }
    run
}

/// Adds the findings of a comparison with the same run without a crash, which counts as a check.
fn add_comparison(run: &mut RunRecord) {
    let Some(found) = run.execution.comparison.clone() else { return };
    run.is_vacuous = false;
    run.remarks.retain(|remark| !matches!(remark, Remark::Untested(_)));
    run.findings.extend(found);
    diagnosis::rank(run);
}

/// Runs the checkers, and decides which of their findings count.
fn check_history(run: &mut RunRecord, custom: &[(&str, Check)]) {
    let mut checks = run_checkers(run, custom);

    // Set aside what does not count: the findings that an accepted bug of etcd explains, and the
    // failures that a refusal of the sandbox may have caused.
    let cache = Cache::default();
    let excuse = Excuse::of(run);
    let is_unexcused =
        |deviation: &&Deviation| !excuse.as_ref().is_some_and(|excuse| excuse.covers(deviation));
    let observed = run.execution.deviations.iter().filter(is_unexcused).map(Deviation::finding);
    let mut observed = Vec::from_iter(observed);
    let lists = checks.iter_mut().map(|report| &mut report.findings).chain([&mut observed]);
    run.labels = take_accepted(run, &cache, lists);
    for report in &mut checks {
        report.findings.retain(|it| !excuse.as_ref().is_some_and(|excuse| excuse.covers_exit(it)));
    }
    let accepted_unknowns = accept_unknown(&run.policy, &mut checks);
    run.checks = checks;
    run.checks.iter_mut().for_each(CheckReport::abridge);
    (run.checked, _) = coverage(run);

    // Separate the findings that the scenario expects or only warns of, and decide the verdict.
    observed.extend(run.checks.iter().flat_map(|report| report.findings.iter().cloned()));
    (run.expected, run.findings) =
        observed.into_iter().partition(|it| is_expected_or_allowed(&run.policy, it));
    take_consequences(run);
    let warnings = take_warnings(run);
    let of_ending = findings_of_ending(run, excuse.as_ref());
    run.findings.extend(of_ending);
    (run.verdict, run.reason) = verdict_before_findings(run, excuse);
    diagnosis::rank(run);

    // Label the remaining findings. They fail the run, so none of these labels counts as accepted.
    let labels = run.findings.iter().flat_map(|it| defects::labels(run, &cache, it));
    let labels: Vec<Label> = labels.map(|it| Label { is_accepted: false, ..it }).collect();
    // These labels go before the accepted ones.
    run.labels.splice(..0, labels);

    // A run that has tested nothing at all is left to the user's policy.
    let vacuity = run.verdict.is_green().then(|| unconnected_app(run).or_else(|| vacuity(run)));
    let vacuity = vacuity.flatten();
    run.is_vacuous = vacuity.is_some();
    let doubt = omissions::doubt(run).filter(|_| run.verdict.is_green() && !run.is_vacuous);
    run.remarks = warnings;
    add_remarks(run, vacuity, accepted_unknowns);
    if let Some(why) = doubt {
        (run.verdict, run.reason) = (Verdict::Undecided, why);
    }
}

/// Adds the remarks that follow the warnings. Those on what was left untested matter only if
/// nothing has failed.
fn add_remarks(run: &mut RunRecord, vacuity: Option<Untested>, accepted_unknowns: Vec<Remark>) {
    let is_green = run.verdict.is_green();
    // The first decisive omission becomes the reason of the verdict.
    let decisive = omissions::weighing(run, Weight::Decisive).skip(usize::from(!run.is_vacuous));
    let omissions = decisive.chain(omissions::weighing(run, Weight::Remarked));
    // A shared key may well be the cause of a failure.
    let omissions = omissions.filter(|it| is_green || it.kind == OmissionKind::SharedKey);
    let mut remarks = Vec::from_iter(omissions.cloned().map(Remark::Omission));
    if is_green {
        remarks.extend(vacuity.map(Remark::Untested));
        remarks.extend(accepted_unknowns);
        remarks.extend_from_slice(&run.execution.observations);
    }
    remarks.extend(run.checks.iter().flat_map(|report| report.remarks.iter().cloned()));
    remarks.extend(refusals::remark(run));
    run.remarks.extend(remarks);
}

/// Counts the consequences of an expected finding as expected too. A consequence is a finding about
/// the cluster that is no earlier than the operations which its cause cites. If the cause is that
/// members have lost or mixed their data, any later response may be wrong. Any other cause explains
/// only the findings of its own checker.
fn take_consequences(run: &mut RunRecord) {
    use Checker::{Headers, Linearizability, Raft, Replicas};
    let RunRecord {
        observed: Observed { policy, history, internals, .. }, expected, findings, ..
    } = run;
    let owners = check::Owners::of(history, Some(internals));
    // A restored cluster inherits the damage of its source, but an independent one does not. So
    // hosts are compared by the store of generation 0, which they had before any restore.
    let original_store = |finding: &Finding| {
        finding.members.first().map(|host| owners.store_of_generation(*host, 0))
    };
    let causes = Vec::from_iter(
        expected
            .iter()
            .filter(|cause| policy.expected.iter().any(|name| cause.is_named(name)))
            .cloned(),
    );
    let follows_from = |finding: &Finding, cause: &Finding| {
        // The rules of a library user's own checkers have no known causes or consequences.
        let (Some((rule, checker)), Some((cause_rule, cause_checker))) =
            (built_in(finding), built_in(cause))
        else {
            return false;
        };
        let cited = cause.operations.iter().map(|op| history.operation(*op).invoked);
        let since = cited.fold(cause.at, Time::min);
        let is_about_cluster = !matches!(checker, Checker::Process | Checker::App);
        // Rules are ordered with causes first. So a finding of an earlier rule is a separate
        // problem, unless a quorum has lost its disks.
        let is_in_order = cause_rule <= rule || history.has_lost_quorum_data(since, finding.at);
        let spoils_data = matches!(cause_checker, Linearizability | Raft | Replicas | Headers)
            || cause_rule == Rule::SharedCluster;
        // A finding that names no member may be about any cluster.
        let is_same_cluster = original_store(cause)
            .zip(original_store(finding))
            .is_none_or(|(one, other)| one == other);
        is_about_cluster
            && since <= finding.at
            && is_same_cluster
            && is_in_order
            && (spoils_data || cause_checker == checker)
    };
    expected.extend(
        findings.extract_if(.., |finding| causes.iter().any(|cause| follows_from(finding, cause))),
    );
}

/// The rule and the checker of a finding, if both are detsim's own.
fn built_in(finding: &Finding) -> Option<(Rule, Checker)> {
    finding.known_rule().zip(finding.rule.checker())
}

/// Removes the findings that the scenario only warns of. Returns a remark for each of their rules.
fn take_warnings(run: &mut RunRecord) -> Vec<Remark> {
    let is_warning = |finding: &mut Finding| {
        let policy = &run.observed.policy;
        (finding.is_of(Checker::App) && policy.warned.iter().any(|it| it == finding.rule.name()))
            || (finding.is(Rule::AppPanic) && policy.accepts(Policy::PANIC))
    };
    let mut first = BTreeMap::new();
    for finding in run.findings.extract_if(.., is_warning) {
        let Finding { rule, explanation, .. } = finding;
        first.entry(rule.to_string()).or_insert(Remark::Warning { rule, explanation });
    }
    run.warnings = first.keys().cloned().collect();
    first.into_values().collect()
}

/// Exits and the claims of applications are checked in every run.
fn is_selected(policy: &Policy, checker: Checker) -> bool {
    matches!(checker, Checker::Process | Checker::App) || policy.checks(checker.name())
}

/// Runs the scenario's checkers.
fn run_checkers(run: &RunRecord, custom: &[(&str, Check)]) -> Vec<CheckReport> {
    let Policy { checkers: names, withheld, .. } = &run.policy;
    let mut checkers = Checker::ALL.to_vec();
    checkers.retain(|it| is_selected(&run.policy, *it));
    // An exemption that this version does not know is never granted, so it need not be withheld.
    let withheld = withheld.iter().filter_map(|name| Exemption::named(name)).collect();
    let selection = Selection::of(&checkers).without(withheld);
    let internals = (run.internals != Internals::default()).then_some(&run.internals);
    let mut reports = check::unabridged(&run.history, internals, &selection);
    let named = |name: &str| CheckReport { checker: name.to_owned(), ..CheckReport::default() };
    for (name, check) in custom.iter().filter(|(name, _)| run.policy.checks(name)) {
        let mut report = named(name);
        check(&run.history, internals, &mut report);
        reports.push(report);
    }
    // A saved record may come from a program with other checkers of its own.
    for name in names.iter().filter(|it| *it != Policy::ALL && it.parse::<Checker>().is_err()) {
        if reports.iter().all(|it| it.checker != *name) {
            let why = "all rules: this program does not include that checker";
            let not_checked = vec![Unchecked::new(Reason::NotSpecified, why)];
            reports.push(CheckReport { not_checked, undecided: true, ..named(name) });
        }
    }
    reports
}

/// Removes from the lists the findings that accepted bugs of etcd explain, and returns their
/// labels, at most `ACCEPTED_KEPT_MAX` for each bug. Each finding is decided separately, so the
/// lists must not have been abridged.
fn take_accepted<'a>(
    run: &RunRecord,
    cache: &Cache,
    lists: impl Iterator<Item = &'a mut Vec<Finding>>,
) -> Vec<Label> {
    let mut kept: Vec<Label> = Vec::new();
    if run.policy.accepted.is_empty() {
        return kept;
    }
    for findings in lists {
        findings.retain(|finding| {
            let labels = defects::labels(run, cache, finding);
            // One bug can look like another, so all matching bugs must be accepted.
            let is_accepted = !labels.is_empty()
                && labels.iter().all(|it| it.is_accepted)
                && !is_expected_or_allowed(&run.policy, finding);
            if !is_accepted {
                return true;
            }
            for label in labels {
                if kept.iter().filter(|it| it.defect == label.defect).count() < ACCEPTED_KEPT_MAX {
                    kept.push(label);
                }
            }
            false
        });
    }
    kept
}

/// Whether the scenario expects or allows a finding.
fn is_expected_or_allowed(policy: &Policy, finding: &Finding) -> bool {
    policy.expected.iter().chain(&policy.allowed).any(|name| finding.is_named(name))
}

/// The findings for a fault of the harness, and for each `expect finding` or `expect checked` that
/// failed in a completed scenario. No scenario can allow these findings. If a refusal of the
/// sandbox is an `excuse` for a failure, the expectations are not checked, and the run cannot pass.
fn findings_of_ending(run: &RunRecord, excuse: Option<&Excuse>) -> Vec<Finding> {
    let at = run.history.ended;
    let differs = |how| Finding::of(Rule::TraceHash, how, Time(run.simulated_ns));
    let mut findings = Vec::from_iter(run.execution.nondeterminism.clone().map(differs));
    match &run.execution.ending {
        Ending::NotBegun(_) | Ending::Broken(_) | Ending::Abandoned(_) | Ending::CutShort(_) => {}
        Ending::HarnessError(what) => {
            findings.push(Finding::of(Rule::HarnessScript, what.clone(), at));
        }
        Ending::Completed if excuse.is_some() => {}
        Ending::Completed => {
            for name in &run.policy.expected {
                if !run.expected.iter().any(|finding| finding.is_named(name)) {
                    let text = format!(
                        "the scenario expects the finding {name}, but no checker reported it"
                    );
                    findings.push(Finding::of(Rule::ExpectFinding, text, at));
                }
            }
            for what in &run.policy.expected_checks {
                if !run.checked.iter().any(|checked| checked.contains(what.as_str())) {
                    let text = format!(
                        "the scenario expects a check of {what:?}, but no checker made one"
                    );
                    findings.push(Finding::of(Rule::ExpectChecked, text, at));
                }
            }
        }
    }
    findings
}

/// The verdict before `diagnosis::rank` has weighed the findings, and the reason if a run without
/// findings is undecided. A run with findings is undecided for now.
fn verdict_before_findings(run: &RunRecord, excuse: Option<Excuse>) -> (Verdict, String) {
    if !run.findings.is_empty() {
        // `diagnosis::rank` raises this to the verdict of the worst finding.
        return (Verdict::Undecided, String::new());
    }
    if let Some(excuse) = excuse {
        return (Verdict::Undecided, excuse.reason);
    }
    // A member that does not stop or recover ends its run early. If an accepted bug explains that,
    // the part that ran still counts as a test.
    let is_hang =
        |label: &Label| label.finding.is(Rule::DoesNotStop) || label.finding.is(Rule::Stuck);
    let is_known_hang = run.labels.iter().any(is_hang);
    match (&run.execution.ending, run.checks.iter().find(|report| report.undecided)) {
        (Ending::CutShort(why), _) if !is_known_hang => (Verdict::Undecided, why.clone()),
        (_, Some(report)) => (Verdict::Undecided, why_undecided(&run.policy, report)),
        _ if !run.labels.is_empty() => (Verdict::Accepted, String::new()),
        _ if run.policy.caveat == Some(Caveat::MayBeTruncated)
            && run.policy.checkers.is_empty() =>
        {
            let why = "this plan has no `check` line, and its format is too old to show whether \
                       the file was truncated. If the file is complete, add `check all`";
            (Verdict::Undecided, why.to_owned())
        }
        _ => (Verdict::Passed, String::new()),
    }
}

/// Marks a report as decided if the user has accepted all causes of its unknown responses. Returns
/// a remark on each accepted cause.
fn accept_unknown(policy: &Policy, reports: &mut [CheckReport]) -> Vec<Remark> {
    let mut accepted = BTreeMap::new();
    // The order is reversed so that the first report's description of a cause stays.
    for report in reports.iter_mut().rev().filter(|report| !report.unknown.is_empty()) {
        report.undecided = report.unknown.keys().any(|cause| !policy.accepted.contains(cause));
        accepted.extend(report.unknown.iter().filter(|(cause, _)| policy.accepted.contains(cause)));
    }
    let accepted = accepted.into_iter();
    accepted
        .map(|(cause, what)| Remark::Accepted { cause: cause.clone(), what: what.clone() })
        .collect()
}

/// The reason that the user reads for a report that is undecided.
fn why_undecided(policy: &Policy, report: &CheckReport) -> String {
    match report.unknown.iter().find(|(cause, _)| !policy.accepted.contains(cause)) {
        Some((cause, what)) => {
            format!("detsim cannot check {what}. `--accept {cause}` lets such a run pass")
        }
        None => format!("the checker `{}` could not decide", report.checker),
    }
}

/// What was checked, and what was not.
fn coverage(run: &RunRecord) -> (Vec<String>, Vec<Unchecked>) {
    let mut checked = run.execution.met.clone();
    let mut not_checked = run.execution.limits.clone();
    let mut add = |reason, text: String| not_checked.push(Unchecked::new(reason, text));
    match &run.execution.ending {
        Ending::Completed | Ending::HarnessError(_) | Ending::NotBegun(_) => {}
        Ending::CutShort(why) => {
            add(Reason::NotReached, format!("the rest of the scenario: {why}"))
        }
        Ending::Broken(why) | Ending::Abandoned(why) => {
            add(Reason::NotReached, format!("the history: {why}"));
            return (checked, not_checked);
        }
    }
    let unasked = Checker::ALL.iter().filter(|checker| !is_selected(&run.policy, **checker));
    let unasked = Vec::from_iter(unasked.map(|checker| checker.name())).join(", ");
    if !unasked.is_empty() {
        add(Reason::NotAsked, format!("{unasked}: no `check` statement names these checkers"));
    }
    omissions::weighing(run, Weight::Listed)
        .for_each(|it| add(Reason::NotReached, it.text.clone()));
    for report in &run.checks {
        checked.extend(report.checked.iter().map(|what| report.named(what)));
        report.not_checked.iter().for_each(|it| add(it.reason, report.named(&it.text)));
    }
    (checked, not_checked)
}

/// Why a run that passed has tested nothing. `None` if it has tested something.
fn vacuity(run: &RunRecord) -> Option<Untested> {
    let RunRecord { observed: Observed { policy, execution, history, .. }, checks, .. } = run;
    let has_checked = |name: &str| {
        let mut reports = checks.iter().filter(|it| name == Policy::ALL || it.checker == name);
        reports.any(|it| !it.checked.is_empty() || !it.findings.is_empty())
    };
    // The checker `process` never lists what it checked, because it only checks that no process
    // exits.
    let is_idle = |name: &&String| {
        ![Policy::ALL, Checker::Process.name()].contains(&name.as_str()) && !has_checked(name)
    };
    let has_tested = execution.has_expectations || has_checked(Policy::ALL);
    Some(if !has_tested {
        Untested::Empty
    } else if execution.has_workloads
        && !execution.has_expectations
        && history.operations.iter().all(|it| !it.has_succeeded())
    {
        Untested::NoSuccess
    } else {
        let idle = match &policy.caveat {
            Some(Caveat::IdleChecker(name)) => name,
            _ => policy.checkers.iter().find(is_idle)?,
        };
        Untested::IdleChecker(idle.clone())
    })
}

/// Why the run is no test, if one of its applications has never reached etcd. That is no flaw if
/// the scenario expects a finding about that application.
fn unconnected_app(run: &RunRecord) -> Option<Untested> {
    let history = &run.history;
    let app = history.unconnected_app()?;
    let is_about_it = |it: &Finding| app.host.is_some_and(|host| it.members.contains(&host));
    let is_expected = |it: &&Finding| run.policy.expected.iter().any(|name| it.is_named(name));
    if run.expected.iter().filter(is_expected).any(is_about_it) {
        return None;
    }
    let name = history.app_name(app).to_string();
    Some(match history.api_server() {
        Some(_) => Untested::NoAnswerFromApiServer(name),
        None => Untested::NoAnswerFromEtcd(name),
    })
}
