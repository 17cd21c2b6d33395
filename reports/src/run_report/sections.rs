//! The parts of a run's HTML report that need no JavaScript: header, findings, checks and plan.

use std::collections::BTreeSet;

use maud::{Html, html};

use crate::render::html::{self, grouped, unescape};
use crate::render::table::{Cell, Table};
use crate::render::tally::LIMITS;
use crate::story::{Band, Event, Rule, Story, cited, member_name, rules};
use crate::tally::precautions;
use crate::{cells, obligations};
use detsim_outcomes::run_summary::{defect_lines, tested, why_not_failed};
use detsim_record::diagnosis::Diagnosis;
use detsim_record::names::Names;
use detsim_record::words::{self, counted, seconds};
use detsim_record::{
    Call, Checker, Clock, FaultKind, Finding, OpId, Operation, Outcome, PerMember, RunRecord,
    Severity, Time,
};

/// Decimal places for times in seconds.
const DIGITS: usize = 6;
/// The maximum number of findings listed per rule after the first, and of accepted findings.
const LISTED_MAX: usize = 50;
/// The maximum number of a finding's operations that get a table row. The others are only links.
const PROOF_ROWS: usize = 30;
/// The number of notes of one kind, such as remarks, that are shown before the rest is collapsed.
const NOTES_SHOWN: usize = 2;

/// Renders the scenario, seed, verdict and statistics of the run, and the command that replays it.
/// The known bugs that the run accepted or avoided are collapsed.
pub fn header(run: &RunRecord, command: &str) -> Html {
    let verdict = run.verdict.name();
    let precautions = precautions(&run.policy.accepted, &run.avoided);
    html! {
        header {
            p class={ "verdict " (verdict) } { (verdict) }
            h1 { (run.scenario) }
            (html::measurements(&measurements(run)))
            (html::command(command))
            (html::folded_list(&format!("{LIMITS} ({})", precautions.len()), &precautions))
        }
    }
}

/// The labelled figures of the header. An imported history has no seed and no duration.
fn measurements(run: &RunRecord) -> Vec<(&'static str, String)> {
    let is_imported = run.source.is_some();
    let mut measurements = if is_imported {
        vec![("format", run.world.clone())]
    } else {
        vec![("seed", run.seed.to_string()), ("world", run.world.clone())]
    };
    let servers = tested(run);
    if !servers.is_empty() {
        measurements.push(("servers", servers.join(", ")));
    }
    if !is_imported {
        let clock = if run.trace_hash.is_some() { "simulated" } else { "elapsed" };
        measurements.push((clock, format!("{} s", seconds(run.simulated_ns, 3))));
    }
    measurements.push(("operations", format!("{}: {}", grouped(run.operations), outcomes(run))));
    if let Some(cpu) = run.environment.as_ref().and_then(|environment| environment.cpu.clone()) {
        measurements.push(("cpu features", cpu));
    }
    if run.cpu_ns > 0 {
        measurements.push(("cpu", format!("{} s", seconds(run.cpu_ns, 3))));
    }
    if let Some(hash) = run.trace_hash {
        measurements.push(("trace", format!("{hash:016x}")));
    }
    if let Some(build) = &run.recorded_by {
        measurements.push(("recorded by", build.source()));
    }
    if !run.binary.is_empty() {
        measurements.push(("binary", run.binary.clone()));
    }
    measurements
}

/// Operation counts by outcome.
fn outcomes(run: &RunRecord) -> String {
    let mut ok = 0;
    let mut failed = 0;
    let mut unknown = 0;
    let mut open = 0;
    for operation in &run.history.operations {
        match (&operation.outcome, &operation.call) {
            (Some(Outcome::Ok(_)), _) => ok += 1,
            (Some(Outcome::Fail(_)), _) => failed += 1,
            (None, Call::Watch(_)) => open += 1,
            (Some(Outcome::Unknown(_)) | None, _) => unknown += 1,
        }
    }
    let [ok, failed, unknown] = [ok, failed, unknown].map(grouped);
    let text = format!("{ok} ok, {failed} failed, {unknown} unknown");
    if open > 0 { format!("{text}, {}", counted(grouped(open), "open watches")) } else { text }
}

/// Renders the summary of the run's events. Clicking a line shows its time in the timeline.
pub fn story(story: &Story) -> Html {
    html! {
        section.story {
            h2 { "What happened" }
            ol { @for line in &story.lines { (event(line)) } }
            @match story.left_out {
                0 => @if story.lines.is_empty() { p.rest { "Nothing." } },
                1 => p.rest { "1 less relevant event below" },
                count => p.rest { (grouped(count as u64)) " less relevant events below" },
            }
        }
    }
}

/// Renders one story line.
pub fn event(event: &Event) -> Html {
    html! {
        li class=(event.topic.name()) {
            button type="button" data-from=(event.from) data-to=[event.to] {
                (seconds(event.from, 3)) " s"
            }
            span { (event.describe()) }
        }
    }
}

/// Renders the failure in one sentence, and a box for each violated rule. Only the first box
/// is expanded: that of the primary finding, or else of the first expected one.
pub fn findings(run: &RunRecord, story: &Story) -> Html {
    let rules = rules(run);
    let first_consequence = rules.iter().position(|rule| rule.is_consequence);
    html! {
        section.findings {
            @if run.findings.is_empty() && run.labels.is_empty() && run.expected.is_empty() {
                p.nothing { "No checker found a violation." }
            }
            @if let Some(why) = why_not_failed(run) { p.reason { (why) } }
            @if let Some(diagnosis) = Diagnosis::of(run).or_else(|| Diagnosis::expected(run)) {
                p.sentence { (diagnosis.sentence) }
                @if !diagnosis.facts.is_empty() { p.reason { (diagnosis.facts.join(" ")) } }
            }
            (crate::shrinking::suspects_html(&run.evidence.suspects))
            @if !run.reason.is_empty() { p.reason { (run.reason) } }
            (notes("sentence", "more known bugs", &defect_lines(run)))
            // Caveats qualify a pass, and must not displace a failure.
            @if run.findings.is_empty() { (caveats(run, story)) }
            @for (number, rule) in rules.iter().enumerate() {
                @if Some(number) == first_consequence { p.rest { "Its consequences:" } }
                @let (index, _) = rule.found[0];
                @let class = if rule.is_expected { "finding expected" } else { "finding found" };
                details class=(class) id={ "finding-" (index) } open[number == 0] {
                    (rule_box(run, rule, story))
                }
            }
            @if !run.findings.is_empty() { (caveats(run, story)) }
        }
    }
}

/// Renders the run's remarks, and the findings that were accepted as known bugs.
fn caveats(run: &RunRecord, story: &Story) -> Html {
    let labels = run.labels.iter().filter(|label| label.is_accepted).take(LISTED_MAX);
    let accepted = labels.map(|label| {
        let at = words::moment(run, label.finding.at);
        let explanation = story.names.replace_ids(&label.finding.explanation);
        format!("Accepted as {} at {at}: {explanation}", label.defect)
    });
    html! {
        (notes("reason", "more remarks", &crate::notes::remark_lines(run)))
        (notes("rest", "more accepted findings", &Vec::from_iter(accepted)))
    }
}

/// Renders a paragraph for each of the first lines, and collapses the others under their count.
fn notes(class: &str, plural: &str, lines: &[String]) -> Html {
    let (shown, rest) = lines.split_at(lines.len().min(NOTES_SHOWN));
    html! {
        @for line in shown { p class=(class) { (line) } }
        (html::folded_list(&counted(rest.len(), plural), rest))
    }
}

/// The content of a rule's box.
fn rule_box(run: &RunRecord, rule: &Rule<'_>, story: &Story) -> Html {
    let (index, first) = rule.found[0];
    let output = detsim_record::diagnosis::last_output(run, first);
    html! {
        summary {
            h2 {
                @if rule.is_expected { "expected: " }
                (first.rule.checker_name()) span { " / " (first.rule.name()) }
                @if rule.count > 1 { " " b { "× " (grouped(rule.count)) } }
            }
            " " p.what { (severity_line(run, first, index)) }
        }
        p.explanation { (story.names.replace_ids(&first.explanation)) }
        (proof(run, first, story))
        @if !output.is_empty() { pre { (output.join("\n")) } }
        @if run.has_cluster() { p.moment { (describe_moment(run, first.at, story)) } }
        (repetitions(run, rule, story))
    }
}

/// Lists a rule's findings after the first, one per line.
fn repetitions(run: &RunRecord, rule: &Rule<'_>, story: &Story) -> Html {
    let found = &rule.found[1..];
    if found.is_empty() {
        return Html::default();
    }
    let more = rule.count - 1;
    let unlisted = more - found.len().min(LISTED_MAX) as u64;
    html! {
        details.again {
            summary { (more) " more" }
            ul {
                @for (index, finding) in found.iter().take(LISTED_MAX) {
                    li {
                        (moment_link(run, finding, *index)) " "
                        (story.names.replace_ids(&finding.explanation))
                        @for op in cited(run, finding.operations.iter().take(PROOF_ROWS)) {
                            " " (link(run, op.id))
                        }
                    }
                }
                @if unlisted > 0 { li { "and " (unlisted) " more" } }
            }
        }
    }
}

/// A finding's severity, time and members.
fn severity_line(run: &RunRecord, finding: &Finding, index: usize) -> Html {
    let concerns_app = finding.is_of(Checker::App);
    let severity = match finding.severity {
        Severity::Safety => "a safety property was violated",
        Severity::Liveness if concerns_app => "an application did not recover",
        Severity::Crash if concerns_app => "an application exited unexpectedly",
        Severity::Liveness => "the cluster did not recover though it could have",
        Severity::Crash => "a member crashed unexpectedly",
        Severity::Unmet => "an expectation of the scenario failed",
        Severity::Harness => "the harness failed, or the run was not deterministic",
    };
    let members = BTreeSet::from_iter(&finding.members);
    let mut names = Vec::from_iter(members.into_iter().map(|member| member_name(run, *member)));
    // The placeholder member of an imported history has no name.
    names.retain(|name| !name.is_empty());
    html! {
        span.severity { (severity) " · " } (moment_link(run, finding, index))
        @if !names.is_empty() { " · " (names.join(", ")) }
    }
}

/// A finding's time, as a link into the timeline.
fn moment_link(run: &RunRecord, finding: &Finding, index: usize) -> Html {
    let at = words::moment(run, finding.at);
    html! { a href={ "#finding-" (index) } data-finding=(index) { "at " (at) } }
}

/// The operations that prove a finding.
fn proof(run: &RunRecord, finding: &Finding, story: &Story) -> Html {
    let known = Vec::from_iter(cited(run, &finding.operations));
    let (listed, rest) = known.split_at(known.len().min(PROOF_ROWS));
    let table = operation_table(run, listed.iter().copied(), &story.names);
    html! {
        @if !table.is_empty() { div.proof { (table) } }
        @if !rest.is_empty() {
            p.rest { "and" @for operation in rest { " " (link(run, operation.id)) } }
        }
    }
}

/// An operation's name, as a link that selects it.
pub fn link(run: &RunRecord, op: OpId) -> Html {
    html! { a.name href={ "#op-" (op.0) } data-op=(op.0) { (run.operation_name(op)) } }
}

/// A row for each operation.
pub fn operation_table<'a>(
    run: &RunRecord,
    operations: impl Iterator<Item = &'a Operation>,
    names: &Names,
) -> Table {
    let unit = if run.clock() == Clock::Nanoseconds { " (s)" } else { "" };
    let times = [format!("start{unit}"), format!("end{unit}")];
    let mut table = Table::new(["op", "client"]).numbers(times).texts(["call", "outcome"]);
    for operation in operations {
        table.row(row(run, operation, names));
    }
    table
}

fn row(run: &RunRecord, operation: &Operation, names: &Names) -> [Cell; 6] {
    let class = match operation.outcome {
        Some(Outcome::Ok(_)) => "v ok",
        Some(Outcome::Fail(_)) => "v fail",
        Some(Outcome::Unknown(_)) | None => "v unknown",
    };
    let time = |at: Time| match (at, run.clock()) {
        (Time::NEVER, _) => "never".to_owned(),
        (_, Clock::Nanoseconds) => seconds(at.0, DIGITS),
        (_, Clock::Logical) => at.0.to_string(),
    };
    let target = run.target(operation).map(|name| format!(" → {name}")).unwrap_or_default();
    let named = |text: String| Cell::from(&*names.replace_ids(&text));
    cells![
        Cell::default().markup(link(run, operation.id)),
        Cell::from(format!("{}{target}", run.history.client_name(operation.client))).class("name"),
        time(operation.invoked),
        time(operation.completed),
        named(words::call(&operation.call)).class("v"),
        named(words::outcome(operation)).class(class),
    ]
}

/// Describes the members' roles and the active faults at time `at`.
fn describe_moment(run: &RunRecord, at: Time, story: &Story) -> String {
    let at = at.0.min(run.history.ended.0);
    let active = story.bands.iter().filter(|band| band.lasts_at(at));
    let mut states = Vec::new();
    for member in run.history.members.indices() {
        let Some(segment) = story.timelines.at(member, at) else { continue };
        let is_paused = active
            .clone()
            .any(|band| band.kind == FaultKind::Pause.group() && band.members.contains(&member));
        let mut state = segment.describe(member_name(run, member));
        if is_paused {
            state.push_str(" and is paused");
        }
        states.push(state);
    }
    // The states already say which members are down.
    let faults = active.filter(|band| band.kind != Band::DOWN);
    let faults = Vec::from_iter(
        faults.map(|band| format!("{} since {} s", band.what, seconds(band.from, 3))),
    );
    let separator = if states.is_empty() { "" } else { "; " };
    format!(
        "At that moment: {}{separator}{}.",
        states.join(", "),
        if faults.is_empty() { "no other fault is active".to_owned() } else { faults.join(", ") }
    )
}

/// Lists what the checkers did and did not check.
pub fn checks(run: &RunRecord) -> Html {
    let mut not_checked = detsim_record::words::texts(&run.not_checked);
    for check in run.checks.iter().filter(|check| check.undecided) {
        not_checked.push(format!(
            "{}: it could not explain some responses, so it neither passed nor failed",
            check.checker
        ));
    }
    let lists = [("Checked", "yes", &run.checked), ("Not checked", "no", &not_checked)];
    let rules = run.obligations();
    let waivers = run.waivers();
    html! {
        section.checks {
            @for (title, class, lines) in lists {
                div class=(class) {
                    h2 { (title) }
                    @if lines.is_empty() { p { "Nothing." } }
                    @else { ul { @for line in lines { li { (line) } } } }
                }
            }
        }
        (obligations::section(rules.iter().map(|(rule, counts)| (rule.as_str(), *counts))))
        @if !waivers.is_empty() {
            details {
                summary { "The event that caused each exemption (" (waivers.len()) ")" }
                ul { @for line in &waivers { li { (line) } } }
            }
        }
    }
}

/// The plan's text.
pub fn plan(run: &RunRecord) -> Html {
    html! { section.plan { h2 { "Plan" } pre { (run.plan) } } }
}

/// Extracts the plan from the HTML report of a run. Returns `None` if the document has no plan. The
/// markers must match what [`plan`] writes.
pub fn plan_of(html: &str) -> Option<String> {
    let (_, section) = html.split_once("<section class=\"plan\">")?;
    let (_, rest) = section.split_once("<pre>")?;
    rest.split_once("</pre>").map(|(plan, _)| unescape(plan))
}
