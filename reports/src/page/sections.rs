//! The static parts of the page: header, findings, checks, plan. They need no JavaScript.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::html::{escape, grouped, seconds, unescape};
use crate::obligations;
use crate::record::{Call, Finding, OpId, Operation, Outcome, RunRecord, Severity, Time};
use crate::story::{Band, Event, State, Story, rules};
use crate::words;

/// Decimal places for times in seconds.
const DIGITS: usize = 6;
/// Maximum number of findings listed per rule after the first.
const AGAIN_MAX: usize = 50;
/// Operations of a finding that are shown in full; the others are links.
const PROOF_ROWS: usize = 30;

/// Scenario, seed, verdict, figures, and the command that replays the run.
pub fn header(run: &RunRecord, command: &str) -> String {
    let verdict = run.verdict.name();
    let mut text = format!(
        "<header>\n<p class=\"verdict {verdict}\">{verdict}</p>\n<h1>{}</h1>\n<dl>\n",
        escape(&run.scenario)
    );
    let mut figures = vec![
        ("seed", run.seed.to_string()),
        ("world", run.world.clone()),
        ("simulated", format!("{} s", seconds(run.simulated_ns, 3))),
        ("operations", format!("{}: {}", grouped(run.operations), outcomes(run))),
    ];
    if run.cpu_ns > 0 {
        figures.push(("cpu", format!("{} s", seconds(run.cpu_ns, 3))));
    }
    if let Some(hash) = run.trace_hash {
        figures.push(("trace", format!("{hash:016x}")));
    }
    if !run.binary.is_empty() {
        figures.push(("binary", run.binary.clone()));
    }
    for (name, value) in figures {
        let _ = writeln!(text, "<div><dt>{name}</dt><dd>{}</dd></div>", escape(&value));
    }
    let command = escape(command);
    let _ = write!(
        text,
        "</dl>\n<p class=\"command\"><code id=\"command\">{command}</code>\
         <button type=\"button\" id=\"copy\">copy</button></p>\n"
    );
    for remark in &run.remarks {
        let _ = writeln!(text, "<p class=\"reason\">passed, but {}</p>", escape(remark));
    }
    if !run.reason.is_empty() {
        let _ = writeln!(text, "<p class=\"reason\">{}</p>", escape(&run.reason));
    }
    text.push_str("</header>\n<main>\n");
    text
}

/// Operation counts by outcome.
fn outcomes(run: &RunRecord) -> String {
    let (mut ok, mut failed, mut unknown, mut open) = (0, 0, 0, 0);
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
    if open > 0 { format!("{text}, {} open watches", grouped(open)) } else { text }
}

/// The story in chronological order. Clicking a line shows its time in the timeline.
pub fn story(story: &Story) -> String {
    let mut text = String::from("<section class=\"story\">\n<h2>What happened</h2>\n<ol>\n");
    story.lines.iter().for_each(|line| event(&mut text, line));
    text.push_str("</ol>\n");
    match story.left_out {
        0 if story.lines.is_empty() => text.push_str("<p class=\"rest\">Nothing.</p>\n"),
        0 => {}
        many => {
            let _ = writeln!(
                text,
                "<p class=\"rest\">{} less relevant events below</p>",
                grouped(many as u64)
            );
        }
    }
    text.push_str("</section>\n");
    text
}

/// Renders one story line.
pub fn event(text: &mut String, event: &Event) {
    let to = event.to.map_or(String::new(), |to| to.to_string());
    let _ = writeln!(
        text,
        "<li class=\"{}\"><button type=\"button\" data-from=\"{}\" data-to=\"{to}\">{} s\
         </button><span>{}</span></li>",
        event.topic.name(),
        event.from,
        seconds(event.from, 3),
        escape(&event.describe())
    );
}

/// The findings: one box per rule, with its first finding in full. The first box is expanded.
pub fn findings(run: &RunRecord, story: &Story) -> String {
    let mut text = String::from("<section class=\"findings\">\n");
    if run.findings.is_empty() {
        let what = match run.expected.len() {
            0 => "Nothing was found.",
            _ => "Only expected findings.",
        };
        let _ = writeln!(text, "<p class=\"nothing\">{what}</p>");
    }
    for (number, rule) in rules(run).iter().enumerate() {
        let (place, first) = rule.found[0];
        let (class, word) =
            if rule.is_expected { ("expected", "expected: ") } else { ("found", "") };
        let open = if number == 0 && !rule.is_expected { " open" } else { "" };
        let count = match rule.found.len() {
            1 => String::new(),
            many => format!(" <b>× {}</b>", grouped(many as u64)),
        };
        let _ = writeln!(
            text,
            "<details class=\"finding {class}\" id=\"finding-{place}\"{open}>\n\
             <summary><h2>{word}{}<span> / {}</span>{count}</h2>\n\
             <p class=\"what\">{}</p></summary>\n\
             <p class=\"explanation\">{}</p>",
            escape(&first.checker),
            escape(&first.rule),
            what(run, first, place),
            escape(&story.names.replace_ids(&first.explanation))
        );
        proof(&mut text, run, first, story);
        let moment = escape(&moment(run, first.at, story));
        let _ = writeln!(text, "<p class=\"moment\">{moment}</p>");
        again(&mut text, run, &rule.found[1..], story);
        text.push_str("</details>\n");
    }
    text.push_str("</section>\n");
    text
}

/// Further findings of a rule, each in a line.
fn again(text: &mut String, run: &RunRecord, found: &[(usize, &Finding)], story: &Story) {
    if found.is_empty() {
        return;
    }
    let _ = writeln!(text, "<details class=\"again\"><summary>{} more</summary><ul>", found.len());
    for (place, finding) in found.iter().take(AGAIN_MAX) {
        let proof = finding.operations.iter().take(PROOF_ROWS);
        let proof: Vec<String> =
            proof.filter(|op| is_known(run, **op)).map(|op| link(*op)).collect();
        let _ = writeln!(
            text,
            "<li>{} {} {}</li>",
            moment_link(run, finding, *place),
            escape(&story.names.replace_ids(&finding.explanation)),
            proof.join(" ")
        );
    }
    if found.len() > AGAIN_MAX {
        let _ =
            writeln!(text, "<li>and {} more, in the list of events</li>", found.len() - AGAIN_MAX);
    }
    text.push_str("</ul></details>\n");
}

fn is_known(run: &RunRecord, op: OpId) -> bool {
    run.history.operations.len() > op.0 as usize
}

/// A finding's severity, time and members, as HTML.
fn what(run: &RunRecord, finding: &Finding, place: usize) -> String {
    let severity = match finding.severity {
        Severity::Safety => "a safety property was violated",
        Severity::Liveness => "the cluster did not recover though it could have",
        Severity::Crash => "a member crashed unexpectedly",
        Severity::Unmet => "an expectation of the scenario was not met",
        Severity::Harness => "the harness failed, or the run was not deterministic",
    };
    let members: BTreeSet<usize> = finding.members.iter().copied().collect();
    let members: Vec<&str> = members.into_iter().map(|place| name(run, place)).collect();
    let members = match members.as_slice() {
        [] => String::new(),
        names => format!(" · {}", escape(&names.join(", "))),
    };
    format!("{severity} · {}{members}", moment_link(run, finding, place))
}

/// A finding's time, as a link into the timeline.
fn moment_link(run: &RunRecord, finding: &Finding, place: usize) -> String {
    let at = seconds(finding.at.0.min(run.history.ended.0), 3);
    format!("<a href=\"#finding-{place}\" data-finding=\"{place}\">at {at} s</a>")
}

/// The operations that prove a finding.
fn proof(text: &mut String, run: &RunRecord, finding: &Finding, story: &Story) {
    let operations = finding.operations.iter();
    let known: Vec<&Operation> =
        operations.filter_map(|op| run.history.operations.get(op.0 as usize)).collect();
    if known.is_empty() {
        return;
    }
    text.push_str(
        "<div class=\"proof\"><table><thead><tr><th>op<th>client<th>start (s)<th>end (s)<th>call\
         <th>outcome</tr></thead><tbody>\n",
    );
    for operation in known.iter().take(PROOF_ROWS) {
        row(text, run, operation, story);
    }
    text.push_str("</tbody></table></div>\n");
    if known.len() > PROOF_ROWS {
        let rest = known[PROOF_ROWS..].iter().map(|operation| link(operation.id));
        let rest: Vec<String> = rest.collect();
        let _ = writeln!(text, "<p class=\"rest\">and {}</p>", rest.join(" "));
    }
}

fn link(op: OpId) -> String {
    format!("<a href=\"#op-{0}\" data-op=\"{0}\">#{0}</a>", op.0)
}

fn row(text: &mut String, run: &RunRecord, operation: &Operation, story: &Story) {
    let class = match operation.outcome {
        Some(Outcome::Ok(_)) => "ok",
        Some(Outcome::Fail(_)) => "fail",
        Some(Outcome::Unknown(_)) | None => "unknown",
    };
    let completed = match operation.outcome {
        Some(_) => seconds(operation.completed.0, DIGITS),
        None => "never".to_owned(),
    };
    let _ = writeln!(
        text,
        "<tr><td>{}<td class=\"who\">{} → {}<td class=\"n\">{}<td class=\"n\">{completed}\
         <td class=\"v\">{}<td class=\"v {class}\">{}</tr>",
        link(operation.id),
        operation.client.0,
        escape(name(run, operation.member)),
        seconds(operation.invoked.0, DIGITS),
        escape(&story.names.replace_ids(&words::call(&operation.call))),
        escape(&story.names.replace_ids(&words::outcome(operation)))
    );
}

fn name(run: &RunRecord, place: usize) -> &str {
    run.history.members.get(place).map_or("?", |name| name.0.as_str())
}

/// Describes the members' roles and the active faults at time `at`.
fn moment(run: &RunRecord, at: Time, story: &Story) -> String {
    let Story { lives, bands, .. } = story;
    let at = at.0.min(run.history.ended.0);
    let mut words: Vec<String> = Vec::new();
    for place in 0..run.history.members.len() {
        let Some(segment) = lives.at(place, at) else { continue };
        let is_frozen = bands
            .iter()
            .any(|band| band.kind == "pause" && lasts(band, at) && band.members.contains(&place));
        let mut said = format!("{} {}", name(run, place), segment.state.verb());
        if segment.state > State::Up {
            let _ = write!(said, " in term {}", segment.term);
        }
        if is_frozen {
            said.push_str(" and is paused");
        }
        words.push(said);
    }
    let faults = bands.iter().filter(|band| lasts(band, at) && band.kind != "down");
    let faults: Vec<String> =
        faults.map(|band| format!("{} since {} s", band.what, seconds(band.from, 3))).collect();
    let faults = match faults.as_slice() {
        [] => "no other fault is active".to_owned(),
        faults => faults.join(", "),
    };
    let members = if words.is_empty() { String::new() } else { format!("{}; ", words.join(", ")) };
    format!("At that moment: {members}{faults}.")
}

fn lasts(band: &Band, at: u64) -> bool {
    band.from <= at && band.to.is_none_or(|to| to > at)
}

/// What was checked, and what was not.
pub fn checks(run: &RunRecord) -> String {
    let mut text = String::from("<section class=\"checks\">\n");
    let undecided = run.checks.iter().filter(|check| check.undecided);
    let undecided: Vec<String> = undecided
        .map(|check| format!("{}: search limit reached, neither passed nor failed", check.checker))
        .collect();
    let not_checked = [run.not_checked.as_slice(), &undecided].concat();
    for (title, class, lines) in
        [("Checked", "yes", &run.checked), ("Not checked", "no", &not_checked)]
    {
        let _ = writeln!(text, "<div class=\"{class}\"><h2>{title}</h2>");
        if lines.is_empty() {
            text.push_str("<p>Nothing.</p>\n");
        } else {
            text.push_str("<ul>\n");
            for line in lines {
                let _ = writeln!(text, "<li>{}</li>", escape(line));
            }
            text.push_str("</ul>\n");
        }
        text.push_str("</div>\n");
    }
    text.push_str("</section>\n");
    let rules = run.obligations();
    text + &obligations::section(rules.iter().map(|(rule, it)| (rule.as_str(), *it)))
}

/// The markup around the plan, which `plan_of` searches for.
const PLAN: [&str; 2] = ["<section class=\"plan\">\n<h2>Plan</h2>\n<pre>", "</pre>\n</section>\n"];

/// The plan's text.
pub fn plan(run: &RunRecord) -> String {
    let [before, behind] = PLAN;
    format!("{before}{}{behind}", escape(&run.plan))
}

/// Extracts the plan from a run's page; `None` for any other page.
pub fn plan_of(page: &str) -> Option<String> {
    let [before, behind] = PLAN;
    let (_, rest) = page.split_once(before)?;
    rest.split_once(behind).map(|(plan, _)| unescape(plan))
}
