//! A run's terminal report: findings, story and checks.

use std::fmt::Write;

use super::{LINE_CHARS_MAX, Story, rules};
use crate::html::seconds;
use crate::record::{Finding, Operation, RunRecord};
use crate::words;

/// Maximum number of operations shown for a finding.
const PROOF_MAX: usize = 12;

/// Renders a run for the terminal.
pub fn render(run: &RunRecord) -> String {
    let story = Story::of(run);
    let mut text = format!(
        "{} with seed {} in the {} world: {}\n",
        run.scenario,
        run.seed,
        run.world,
        run.verdict.name()
    );
    if !run.reason.is_empty() {
        let _ = writeln!(text, "{}", run.reason);
    }
    for (place, rule) in rules(run).iter().enumerate() {
        let (_, first) = rule.found[0];
        let word = if rule.is_expected { "expected" } else { "found" };
        let many = match rule.found.len() {
            1 => String::new(),
            many => format!(" {many} times, first"),
        };
        let at = seconds(first.at.0.min(run.history.ended.0), 3);
        let rendered = story.names.replace_ids(&first.explanation);
        if place == 0 {
            let _ = writeln!(text, "\n{word} {}{many} at {at} s\n  {rendered}", first.signature());
            proof(&mut text, run, first, &story);
        } else {
            // Later findings get one line each; the page has the details.
            let gap = if place == 1 { "\n" } else { "" };
            let rendered = words::cut(&rendered, LINE_CHARS_MAX);
            let _ = writeln!(text, "{gap}{word} {}{many} at {at} s: {rendered}", first.signature());
        }
    }
    let _ = write!(text, "\nwhat happened\n{}", story.text());
    let _ = writeln!(text, " {:>9} s  the end", seconds(run.history.ended.0, 3));
    text.push('\n');
    let exempted = run.obligations().into_iter().filter(|(_, it)| !it.exempted.is_empty());
    let exempted: Vec<String> = exempted.map(|(rule, it)| format!("{rule}: {it}")).collect();
    for (word, lines) in [
        ("checked", &run.checked),
        ("obligations", &exempted),
        ("not checked", &run.not_checked),
        ("passed, but", &run.remarks),
    ] {
        for line in lines {
            let _ = writeln!(text, "{word:<12} {line}");
        }
    }
    let hash = run.trace_hash.map_or_else(String::new, |hash| format!(", trace {hash:016x}"));
    let _ = writeln!(text, "{} with {} operations{hash}", run.verdict.name(), run.operations);
    text
}

fn proof(text: &mut String, run: &RunRecord, finding: &Finding, story: &Story) {
    let operation = |op: &crate::record::OpId| run.history.operations.get(op.0 as usize);
    for operation in finding.operations.iter().filter_map(operation).take(PROOF_MAX) {
        let rendered = line(run, operation);
        let _ = writeln!(
            text,
            "  {}",
            words::cut(&story.names.replace_ids(&rendered), 2 * LINE_CHARS_MAX)
        );
    }
    if finding.operations.len() > PROOF_MAX {
        let _ = writeln!(text, "  and {} more operations", finding.operations.len() - PROOF_MAX);
    }
}

fn line(run: &RunRecord, operation: &Operation) -> String {
    let member = run.history.members.get(operation.member);
    format!(
        "#{} client {} at {}: {} from {} s: {}",
        operation.id.0,
        operation.client.0,
        member.map_or("?", |name| name.0.as_str()),
        words::call(&operation.call),
        seconds(operation.invoked.0, 6),
        words::outcome(operation)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::stale_read;

    #[test]
    fn findings_come_before_the_story() {
        let mut run = stale_read();
        run.findings.push(run.findings[0].clone());
        let text = render(&run);
        let place = |what: &str| text.find(what).unwrap_or_else(|| panic!("no {what} in {text}"));
        assert!(
            place("found linearizability/stale-read 2 times, first at 6.004 s")
                < place("  #4 client 3 at n1: get x from 6.000000 s: 1 @2 · rev 2")
        );
        assert!(place("#4 client 3") < place("what happened"));
        assert!(place("what happened") < place("!    6.004 s"));
        assert!(place("the end") < place("not checked"));
        assert_eq!(text.matches("saw revision 2").count(), 1, "{text}");
    }
}
