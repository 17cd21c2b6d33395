//! Shows where the goroutines of a hung cluster wait.

use detsim_record::RunRecord;
use maud::{Html, html};

/// The number of a host's stacks that are listed at once. The rest are collapsed.
const FIRST: usize = 6;

/// Renders the section. It is empty if the record has no goroutine dump.
pub fn section(run: &RunRecord) -> Html {
    let all = &run.evidence.goroutines;
    let list = |stacks: &[detsim_record::Goroutines]| {
        html! {
            @for stack in stacks {
                details {
                    summary { code { (stack.place) } span.hint { (stack.count) " in " (stack.state) } }
                    pre { @for (function, line) in &stack.frames { (function) "\n    " (line) "\n" } }
                }
            }
        }
    };
    html! { @if !all.is_empty() { section id="goroutines" {
        div.bar {
            h2 { "Goroutines at the time of the finding" }
            span.hint { "Goroutines that wait for a lock or in a system call come first." }
        }
        @for stacks in all.chunk_by(|one, next| one.host == next.host) {
            @let (first, others) = stacks.split_at(FIRST.min(stacks.len()));
            h3 { (stacks[0].host) }
            (list(first))
            @if !others.is_empty() {
                details { summary { "more stacks (" (others.len()) ")" } (list(others)) }
            }
        }
    } } }
}
