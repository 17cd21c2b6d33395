//! Describes when a run's failure became inevitable, and which source of randomness decided it.
//!
//! The evidence consists of branches. A branch repeats the run up to some time, and then continues
//! with new random choices.

use super::{Event, Story};
use detsim_record::words::seconds;
use detsim_record::{BranchOutcomes, Certainty, RunRecord};

/// What each source of randomness controls.
const SOURCES: [(&str, &str); 5] = [
    ("network", "message latency and loss"),
    ("disk", "disk latency, and what survives a power loss"),
    ("clocks", "election timeouts and processing times"),
    ("workload", "client requests and their timing"),
    ("faults", "faults and their timing"),
];

/// A failure that became certain less than this many nanoseconds before it occurred is reported as
/// not certain in advance.
const AT_ONCE_NS: u64 = 20_000_000;
/// The minimum number of failing branches that counts as certainty. Unless it runs out of time, the
/// analysis runs this many branches from each moment.
const BRANCHES_MIN: u32 = 8;
/// Two failure rates count as different if they are this far apart, in thousandths.
const NOTABLE_PER_MILLE: u32 = 300;
/// Maximum number of events listed around the decisive moment.
const AROUND_MAX: usize = 12;
/// How far before and after the decisive moment events are listed, in nanoseconds. Causes precede
/// that moment, so the first is longer.
const BEFORE_NS: u64 = 2_000_000_000;
const AFTER_NS: u64 = 500_000_000;
/// One character of a bar in the terminal stands for this many thousandths.
const BAR_PER_MILLE: usize = 50;

/// What a source of randomness controls. A source that only another version of detsim knows gets no
/// explanation.
pub fn meaning(source: &str) -> &'static str {
    SOURCES.iter().find(|(name, _)| *name == source).map_or("", |(_, meaning)| meaning)
}

/// Formats how many branches failed, as in `3 of 8`.
pub fn share(outcomes: BranchOutcomes) -> String {
    format!("{} of {}", outcomes.failed, outcomes.runs)
}

/// Formats the time at which the branches began.
fn start_time(outcomes: BranchOutcomes) -> String {
    format!("{} s", seconds(outcomes.at, 3))
}

/// The outcomes of the branches that began at this time, in nanoseconds.
fn outcomes_at(certainty: &Certainty, time: u64) -> Option<BranchOutcomes> {
    certainty.moments.iter().find(|outcomes| outcomes.at == time).copied()
}

/// The outcomes of the last moment from which some branch passed.
fn last_avoidable(certainty: &Certainty) -> Option<BranchOutcomes> {
    certainty.moments.iter().rfind(|outcomes| outcomes.failed < outcomes.runs).copied()
}

/// Sentences on when the failure became certain and what decided it.
pub fn verdict(certainty: &Certainty) -> Vec<String> {
    let Some(from) = certainty.certain_from().and_then(|time| outcomes_at(certainty, time)) else {
        return vec![
            "The failure was never certain: it depended on the last events of the run.".into(),
        ];
    };
    if from.runs < BRANCHES_MIN {
        return vec![format!(
            "The analysis ran out of time: {} branches from {} fail the same way, which is too few \
             to rule out chance.",
            share(from),
            start_time(from)
        )];
    }
    let Some(&earlier) = certainty.moments.iter().rfind(|outcomes| outcomes.at < from.at) else {
        return vec![format!(
            "The failure was certain from the beginning: {} branches from {} fail the same way, \
             whatever the random choices.",
            share(from),
            start_time(from)
        )];
    };
    if from.at + AT_ONCE_NS < certainty.at {
        return describe_rise(certainty, from);
    }
    let mut sentences = vec![format!(
        "The failure was not certain before it happened, at {} s: {} branches from {} fail the \
         same way.",
        seconds(certainty.at, 3),
        share(earlier),
        start_time(earlier)
    )];
    sentences.extend(deciding_source(certainty));
    sentences
}

/// Describes how the risk rose for a failure that was certain in advance, from the moment `from`.
fn describe_rise(certainty: &Certainty, from: BranchOutcomes) -> Vec<String> {
    let certain = format!(
        "The failure was certain from {} on: {} branches from there fail the same way.",
        start_time(from),
        share(from)
    );
    let decided = certainty
        .decided
        .and_then(|(start, end)| outcomes_at(certainty, start).zip(outcomes_at(certainty, end)));
    let Some((before, after)) = decided else {
        return vec![certain, "The risk of failure rose gradually, at no decisive moment.".into()];
    };
    let rise = format!(
        "between {} and {}: {} branches fail from the earlier time, and {} from the later one.",
        start_time(before),
        start_time(after),
        share(before),
        share(after)
    );
    let mut sentences = Vec::new();
    // If a later branch still passes, the steepest rise in risk did not decide the outcome.
    match last_avoidable(certainty).filter(|avoidable| avoidable.at >= after.at) {
        None => {
            sentences.extend([certain, format!("The outcome was decided {rise}")]);
            sentences.extend(deciding_source(certainty));
        }
        Some(avoidable) => {
            sentences.push(format!("The risk of failure rose most {rise}"));
            sentences.extend(deciding_source(certainty));
            sentences.push(format!(
                "The failure was avoidable at {}: {} branches fail.",
                start_time(avoidable),
                share(avoidable)
            ));
            sentences.push(certain);
        }
    }
    sentences
}

/// Names the source of randomness that averts the failure most often when only it is reseeded, or
/// says that no source stands out. Returns `None` if no source was reseeded alone.
fn deciding_source(certainty: &Certainty) -> Option<String> {
    let (source, outcomes) =
        certainty.kinds.iter().min_by_key(|(_, outcomes)| outcomes.per_mille())?;
    let highest = certainty.kinds.iter().map(|(_, outcomes)| outcomes.per_mille()).max()?;
    if highest - outcomes.per_mille() < NOTABLE_PER_MILLE {
        if !certainty.untried.is_empty() {
            let untried = certainty.untried.join(" and ");
            return Some(format!("There was no time to reseed {untried} separately."));
        }
        // All sources have about the same effect. If each alone averts the failure much less often
        // than all together, it takes several of them. Nor is "any one source" true if some source
        // never averted the failure.
        let all_reseeded = outcomes_at(certainty, outcomes.at)?;
        let needs_several = outcomes.per_mille() > all_reseeded.per_mille() + NOTABLE_PER_MILLE;
        let sentence = if needs_several || highest == 1_000 {
            "No single source of randomness decided the outcome."
        } else {
            "Reseeding any one source of randomness could have averted the failure."
        };
        return Some(sentence.to_owned());
    }
    Some(format!(
        "The deciding source of randomness was the {source}: {}. With only this source reseeded at \
         {}, {} fail.",
        meaning(source),
        start_time(*outcomes),
        share(*outcomes)
    ))
}

/// The first [`AROUND_MAX`] events that began or ended around the moment at which the failure was
/// decided, or became certain.
pub fn around<'a>(story: &'a Story, certainty: &Certainty) -> Vec<&'a Event> {
    let certain = certainty.certain_from().map(|at| (at, at));
    let Some((from, to)) = certainty.decided.or(certain) else { return Vec::new() };
    let window = from.saturating_sub(BEFORE_NS)..=to.saturating_add(AFTER_NS);
    let is_near = |event: &&Event| {
        window.contains(&event.from) || event.to.is_some_and(|end| window.contains(&end))
    };
    story.events.iter().filter(is_near).take(AROUND_MAX).collect()
}

/// Renders the whole analysis for a terminal. The result is empty if the run was not analysed.
pub fn render(run: &RunRecord) -> String {
    let Some(certainty) = &run.certainty else { return String::new() };
    let story = Story::of(run);
    let mut text = format!("when did {} become certain?\n", certainty.signature);
    for line in verdict(certainty) {
        text += &format!("  {line}\n");
    }
    text.push_str("\n  branches from  same failure\n");
    for outcomes in &certainty.moments {
        let bar = "#".repeat(outcomes.per_mille() as usize / BAR_PER_MILLE);
        text += &format!("  {:>11} s  {:>11}  {bar}\n", seconds(outcomes.at, 3), share(*outcomes));
    }
    if !certainty.kinds.is_empty() {
        text.push_str("\n  reseeded source     same failure\n");
        for (source, outcomes) in &certainty.kinds {
            text += &format!("  {source:<20}  {:>10}  {}\n", share(*outcomes), meaning(source));
        }
    }
    if let Some(outcomes) = last_avoidable(certainty) {
        let millis = outcomes.at / 1_000_000;
        text += &format!(
            "\n  a branch repeats the run up to a time, and then makes new random choices\n  to \
             run one, add `from {millis}ms draw 1` (or `draw 2`, …) above the line `cluster`\n"
        );
    }
    let around = around(&story, certainty);
    if !around.is_empty() {
        text.push_str("\n  what happened around that moment\n");
        for event in around {
            text += &format!("  {:>11} s  {}\n", seconds(event.from, 3), event.describe());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::stale_read;

    fn outcomes(at_ms: u64, failed: u32, runs: u32) -> BranchOutcomes {
        BranchOutcomes { at: at_ms * 1_000_000, failed, runs }
    }

    fn of(moments: &[BranchOutcomes], kinds: &[(&str, BranchOutcomes)]) -> Certainty {
        let decided = moments
            .windows(2)
            .max_by_key(|pair| pair[1].per_mille().saturating_sub(pair[0].per_mille()));
        Certainty {
            signature: "linearizability/stale-read".to_owned(),
            at: 6_000_000_000,
            moments: moments.to_vec(),
            decided: decided.map(|pair| (pair[0].at, pair[1].at)),
            kinds: kinds
                .iter()
                .map(|(source, outcomes)| ((*source).to_owned(), *outcomes))
                .collect(),
            untried: Vec::new(),
        }
    }

    #[test]
    fn the_deciding_source_of_randomness_is_named() {
        let moments = [
            outcomes(0, 1, 8),
            outcomes(4_000, 2, 8),
            outcomes(5_000, 8, 8),
            outcomes(6_000, 8, 8),
        ];
        let kinds = [("network", outcomes(4_000, 1, 12)), ("disk", outcomes(4_000, 12, 12))];
        let rendered = verdict(&of(&moments, &kinds)).join("\n");
        assert_eq!(
            rendered,
            "The failure was certain from 5.000 s on: 8 of 8 branches from there fail the same \
             way.\n\
             The outcome was decided between 4.000 s and 5.000 s: 2 of 8 branches fail from the \
             earlier time, and 8 of 8 from the later one.\n\
             The deciding source of randomness was the network: message latency and loss. With \
             only this source reseeded at 4.000 s, 1 of 12 fail."
        );
    }

    #[test]
    fn a_rise_that_leaves_the_failure_avoidable_is_not_said_to_decide_it() {
        let moments =
            [outcomes(7, 1, 8), outcomes(10, 8, 8), outcomes(300, 6, 8), outcomes(664, 8, 8)];
        assert_eq!(
            verdict(&of(&moments, &[])),
            [
                "The risk of failure rose most between 0.007 s and 0.010 s: 1 of 8 branches fail \
                 from the earlier time, and 8 of 8 from the later one.",
                "The failure was avoidable at 0.300 s: 6 of 8 branches fail.",
                "The failure was certain from 0.664 s on: 8 of 8 branches from there fail the same \
                 way."
            ]
        );
    }

    #[test]
    fn certainty_only_at_the_failure_is_reported_as_not_certain_before() {
        let moments = [outcomes(0, 1, 8), outcomes(5_990, 3, 8), outcomes(6_000, 8, 8)];
        let rendered = verdict(&of(&moments, &[("workload", outcomes(5_990, 2, 12))]));
        assert_eq!(
            rendered[0],
            "The failure was not certain before it happened, at 6.000 s: 3 of 8 branches from \
             5.990 s fail the same way."
        );
        assert_eq!(rendered.len(), 2);
    }

    #[test]
    fn single_sources_are_compared_with_the_branches_from_the_same_time() {
        let moments = [
            outcomes(0, 1, 8),
            outcomes(4_000, 1, 8),
            outcomes(5_000, 7, 8),
            outcomes(6_000, 8, 8),
        ];
        let kinds = [("network", outcomes(4_000, 10, 12)), ("disk", outcomes(4_000, 11, 12))];
        let rendered = verdict(&of(&moments, &kinds));
        assert_eq!(rendered[1], "No single source of randomness decided the outcome.");
    }

    #[test]
    fn a_source_that_never_averted_the_failure_is_not_said_to_avert_it() {
        let moments = [outcomes(4_000, 5, 8), outcomes(5_000, 8, 8)];
        let kinds = [("network", outcomes(4_000, 11, 12)), ("disk", outcomes(4_000, 12, 12))];
        let rendered = verdict(&of(&moments, &kinds));
        assert_eq!(rendered[2], "No single source of randomness decided the outcome.");
    }

    #[test]
    fn a_failure_that_nothing_averts_was_certain_from_the_beginning() {
        let rendered = verdict(&of(&[outcomes(0, 8, 8), outcomes(4_000, 8, 8)], &[]));
        assert_eq!(rendered.len(), 1);
        assert!(
            rendered[0].starts_with("The failure was certain from the beginning: 8 of 8"),
            "{rendered:?}"
        );
    }

    #[test]
    fn two_branches_prove_no_certainty() {
        let rendered = verdict(&of(&[outcomes(0, 0, 2), outcomes(4_000, 2, 2)], &[]));
        assert!(rendered[0].starts_with("The analysis ran out of time"), "{rendered:?}");
    }

    #[test]
    fn a_failure_that_stays_avoidable_was_never_certain() {
        let rendered = verdict(&of(&[outcomes(0, 1, 8), outcomes(4_000, 7, 8)], &[]));
        assert!(rendered[0].starts_with("The failure was never certain"), "{rendered:?}");
    }

    #[test]
    fn terminal_output_lists_events_around_the_decisive_moment() {
        let mut run = stale_read();
        let moments = [outcomes(0, 0, 8), outcomes(4_000, 0, 8), outcomes(5_000, 8, 8)];
        run.certainty = Some(of(&moments, &[("disk", outcomes(4_000, 6, 8))]));
        let text = render(&run);
        let position =
            |what: &str| text.find(what).unwrap_or_else(|| panic!("no {what} in {text}"));
        assert!(position("8 of 8  ####################") < position("reseeded source"));
        assert!(position("disk") < position("what happened around that moment"));
        assert_eq!(render(&stale_read()), "");
    }
}
