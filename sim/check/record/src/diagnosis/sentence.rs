//! Fills a rule's template with what the record says about a finding. `Entry::sentence` documents
//! the placeholders.

use std::collections::BTreeSet;

use super::loss;
use crate::words;
use crate::{Finding, History, MemberIndex, Operation, PerMember, Rule, RunRecord};

/// The sentence for writes that were lost with disks, whichever rule showed it.
const LOST: &str = "[An acknowledged write was|# acknowledged writes were] lost: {revisions}";
/// The sentence for a rule that is not built in.
const UNKNOWN: &str = "A check failed: {why}";
/// Rules that show actual harm, the most serious first. If a run also violates one of these, a
/// sentence that begins with `Acknowledged writes are at risk:` names the harm instead, as in
/// `An acknowledged write was lost:`.
const HARMS: [Rule; 3] = [Rule::LostWrite, Rule::ReplicaDivergence, Rule::StaleRead];
/// Maximum number of characters shown of a request.
pub(super) const CALL_CHARS_MAX: usize = 40;
/// Maximum number of characters shown of an explanation or a process's last words.
const QUOTE_CHARS_MAX: usize = 240;

/// The sentence for a finding, given all findings of its run.
pub fn of(run: &RunRecord, finding: &Finding, all: &[Finding]) -> String {
    let mut template = template_for(run, finding);
    // A template of the form `RISK at risk: CAUSE` becomes `HARM: CAUSE` if harm was done.
    let harm = HARMS.iter().find_map(|rule| all.iter().find(|other| other.is(*rule)));
    if let Some((_, cause)) = template.split_once(" at risk:")
        && let Some(harm) = harm
    {
        let harm_template = template_for(run, harm);
        template = format!("{}:{cause}", harm_template.split(':').next().unwrap_or_default());
    }
    // Replace all placeholders in one pass, because keys and messages may contain braces too.
    let mut parts = template.split('{');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').expect("the table closes every placeholder");
        text.push_str(&expand(run, finding, name));
        text.push_str(rest);
    }
    if !text.ends_with(['.', '…']) {
        text.push('.');
    }
    text
}

/// A finding's template, in the singular or with its count. Panics if the table of rules has a
/// malformed `[one|# many]`.
fn template_for(run: &RunRecord, finding: &Finding) -> String {
    let (template, count) = match loss::lost_writes(&run.history, finding) {
        Some(lost) => (LOST, lost.count),
        None => {
            (finding.known_rule().map_or(UNKNOWN, |rule| rule.entry().sentence), run.count(finding))
        }
    };
    let Some(forms) = template.strip_prefix('[') else { return template.to_owned() };
    let (one, rest) = forms.split_once('|').expect("a choice has two forms");
    let (many, rest) = rest.split_once(']').expect("a choice has an end");
    if count == 1 { format!("{one}{rest}") } else { many.replace('#', &count.to_string()) + rest }
}

/// An operation's request in backticks, or `a request` if the finding cites no operation.
fn call(operation: Option<&Operation>) -> String {
    match operation {
        Some(operation) => {
            format!("`{}`", words::cut(&words::call(&operation.call), CALL_CHARS_MAX))
        }
        None => "a request".to_owned(),
    }
}

/// Says how the revision changed from a finding's first operation to its last.
fn revision_change(run: &RunRecord, finding: &Finding) -> String {
    let [first, last] = loss::first_and_last(&run.history, finding);
    // A single operation gives no two revisions to compare.
    if finding.operations.len() == 1 {
        return if finding.is(Rule::LostWrite) {
            format!("{} has no effect in the committed log", call(first))
        } else {
            format!("{} lacks an earlier change", call(last))
        };
    }
    let seen =
        |operation: Option<&Operation>| loss::shown_revision(&run.history, operation?, finding.at);
    // The first operation is only one client's view: lost writes of others may have gone further.
    let newest_lost = loss::lost_writes(&run.history, finding).map(|lost| lost.revision);
    match (seen(first).max(newest_lost), seen(last)) {
        (Some(from), Some(to)) if to < from => format!("the revision fell from {from} to {to}"),
        (Some(from), Some(to)) if to == from && last.is_some_and(loss::is_change) => {
            format!("{} was given revision {to} again", call(last))
        }
        _ => format!("{} does not reflect {}", call(last), call(first)),
    }
}

/// The text that replaces a placeholder, which is given without its braces. Panics if the table of
/// rules has an unknown one.
fn expand(run: &RunRecord, finding: &Finding, placeholder: &str) -> String {
    let history = &run.history;
    let [first, last] = loss::first_and_last(history, finding);
    match placeholder {
        "who" => member_names(history, finding.members.iter().copied()),
        "first" => call(first),
        "last" => call(last),
        "revisions" => revision_change(run, finding),
        "exit" => {
            match super::signature::exit(history, finding).filter(|exit| !exit.reason.is_empty()) {
                Some(exit) => format!("\"{}\"", quote(&exit.reason)),
                None => quote(&finding.explanation),
            }
        }
        "why" => quote(&finding.explanation),
        other => unreachable!("sentences have no placeholder {other}"),
    }
}

/// The first line of a text, cut to fit a sentence.
pub fn quote(text: &str) -> String {
    words::cut(text.lines().next().unwrap_or_default(), QUOTE_CHARS_MAX)
}

/// Members by name: `n1, n2 and n3`.
pub fn member_names(history: &History, members: impl IntoIterator<Item = MemberIndex>) -> String {
    let members = BTreeSet::from_iter(members);
    let names = members.iter().filter_map(|member| Some(history.members.at(*member)?.0.clone()));
    let names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
    if names.is_empty() { "a member".to_owned() } else { words::and(names) }
}
