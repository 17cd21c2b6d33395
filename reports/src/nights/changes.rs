//! Lists how the latest nightly run differs from earlier ones: in failures, acknowledgements,
//! tests, coverage and build.

use detsim_results::nights::{FailureHistory, FailureStatus, Night, failure_histories};

/// How many names a sentence lists.
const NAMED_MAX: usize = 5;

/// Sentences on failures and tests: the changes that may ask something of the reader.
pub(super) fn main_changes(nights: &[Night]) -> Vec<String> {
    let Some((tonight, earlier)) = nights.split_last() else { return Vec::new() };
    let before = failure_histories(earlier);
    let mut changes = Vec::new();
    for now in failure_histories(nights) {
        let then = before.iter().find(|it| it.name == now.name);
        changes.extend(of_failure(&now, then).map(|change| format!("{change}: {}", now.name)));
    }
    if let Some(last) = earlier.last().filter(|it| !it.tests.is_empty()) {
        changes.extend(list("Newly run", only_tests(tonight, last)));
        changes.extend(list("No longer run", only_tests(last, tonight)));
    }
    changes
}

/// Sentences on all changes, the most important first. There is at least one.
pub(super) fn changes(nights: &[Night]) -> Vec<String> {
    let mut changes = main_changes(nights);
    let [.., last, tonight] = nights else {
        changes.push("This is the first night of the archive".to_owned());
        return changes;
    };
    changes.extend(list("Goals newly reached", only_goals(tonight, last)));
    changes.extend(list("Goals no longer reached", only_goals(last, tonight)));
    for (what, then, now) in
        [("Commit", &last.commit, &tonight.commit), ("Binary", &last.binary, &tonight.binary)]
    {
        if then != now && !then.is_empty() && !now.is_empty() {
            changes.push(format!("{what}: {then} before, {now} now"));
        }
    }
    if changes.is_empty() {
        changes.push(format!("Nothing has changed since night {}", last.number));
    }
    changes
}

fn list(what: &str, names: Vec<&str>) -> Option<String> {
    let more = names.len().checked_sub(NAMED_MAX + 1).map(|it| format!("{} more", it + 1));
    let shown: Vec<&str> = names.into_iter().take(NAMED_MAX).chain(more.as_deref()).collect();
    (!shown.is_empty()).then(|| format!("{what}: {}", shown.join(", ")))
}

fn of_failure(now: &FailureHistory<'_>, then: Option<&FailureHistory<'_>>) -> Option<&'static str> {
    let Some(then) = then else { return Some("New") };
    Some(match now.state {
        FailureStatus::Back => "Back after it was resolved",
        FailureStatus::Resolved if then.state != FailureStatus::Resolved => "Resolved",
        _ if then.is_red && !now.is_red => "Acknowledged",
        _ if !then.is_red && now.is_red => "No longer acknowledged",
        FailureStatus::Silent(_) if then.state.is_seen() => "Not seen tonight",
        state if state.is_seen() && !then.state.is_seen() => "Seen again",
        _ => return None,
    })
}

fn only_tests<'a>(night: &'a Night, other: &Night) -> Vec<&'a str> {
    let tests = night.tests.keys().map(String::as_str);
    tests.filter(|test| night.runs_of(test) > 0 && other.runs_of(test) == 0).collect()
}

fn only_goals<'a>(night: &'a Night, other: &Night) -> Vec<&'a str> {
    let reached = night.coverage.goals.iter().filter(|(_, runs)| **runs > 0);
    let goals = reached.map(|(goal, _)| goal.as_str());
    goals.filter(|goal| other.coverage.goals.get(*goal) == Some(&0)).collect()
}
