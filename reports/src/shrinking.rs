//! The sentences on what shrinking has shown: whether a control confirms its result, and which
//! functions are suspected.

use detsim_outcomes::confirmation::{Confirmation, Reference};
use detsim_record::words::counted;
use detsim_record::{Sign, Suspect};
use maud::{Html, html};

use crate::markdown;

/// The heading of a list of suspects.
pub const SUSPECTS: &str = "The most suspicious of the changed functions";

/// Says whether a shrunk scenario is known to show the original's bug.
pub fn confirmation(confirmation: &Confirmation) -> String {
    let why = match confirmation {
        Confirmation::Confirmed { on, seeds } => {
            let (server, seeds) = (reference(on), counted(seeds, "seeds"));
            return format!(
                "Confirmed: {server} passes the original, and this scenario with {seeds}."
            );
        }
        Confirmation::NoReference => "no server is at hand that passes the original and can run \
            this scenario. Name one with `--base`"
            .to_owned(),
        Confirmation::BaseFails => "the base does not pass the original either".to_owned(),
        Confirmation::FailsOn(server) => {
            format!("{} passes the original, but not this scenario", reference(server))
        }
        Confirmation::TooRare => {
            "it fails too rarely to be compared with another server".to_owned()
        }
        Confirmation::OutOfTime => "time ran out before the control runs were done".to_owned(),
    };
    format!("Unconfirmed, so this may be another failure than the original: {why}.")
}

fn reference(reference: &Reference) -> String {
    match reference {
        Reference::Base => "the base".to_owned(),
        Reference::Fixed(release) => format!("{release}, which has the fix,"),
        Reference::Other(server) => server.clone(),
        Reference::Unplanted => "detcd without the planted bug".to_owned(),
    }
}

/// A suspect's directory, file and lines: `lease/lessor.go:212,215`.
fn place(Suspect { file, lines, .. }: &Suspect) -> String {
    let directory = file.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1);
    format!("{}:{}", &file[directory..], Vec::from_iter(lines.iter().map(u32::to_string)).join(","))
}

/// What points to a suspect, as a clause.
fn signs(suspect: &Suspect) -> String {
    let clauses = suspect.signs.iter().map(|sign| match sign {
        Sign::Causes => "reverting it fixes the failure",
        Sign::Matters => "the seeds that failed pass if it is reverted",
        Sign::Cleared => "not the cause, because the failure stays if it is reverted",
        Sign::Stalled => "the failure needs a stall in it",
        Sign::Crashed => "it is on the stack of the crash",
        Sign::Diverges => "it makes other calls or writes than in the base",
        Sign::Specific => "some passing runs do not reach its change",
    });
    let clauses = Vec::from_iter(clauses);
    if clauses.is_empty() { "it ran, but was not tested".into() } else { clauses.join("; ") }
}

/// Lists the suspects for a terminal, with `indent` before each line. Empty if there are none.
pub fn suspects_text(suspects: &[Suspect], indent: &str) -> String {
    let heading = suspects.first().map(|_| format!("{indent}{SUSPECTS}:\n"));
    let items = suspects.iter().zip(1..).map(|(suspect, rank)| {
        format!("{indent}  {rank}. {} {}: {}\n", suspect.function, place(suspect), signs(suspect))
    });
    heading.into_iter().chain(items).collect()
}

/// Lists the suspects in Markdown, as a paragraph of its own. Empty if there are none.
pub fn suspects_markdown(suspects: &[Suspect]) -> String {
    let heading = suspects.first().map(|_| format!("\n\n{SUSPECTS}:\n"));
    let items = suspects.iter().zip(1..).map(|(suspect, rank)| {
        let [function, place] = [&suspect.function, &place(suspect)].map(|it| markdown::code(it));
        format!("\n{rank}. {function} at {place}: {}.", signs(suspect))
    });
    heading.into_iter().chain(items).collect()
}

/// Lists the suspects in HTML. Empty if there are none.
pub(crate) fn suspects_html(suspects: &[Suspect]) -> Html {
    html! {
        @if !suspects.is_empty() {
            div.suspects {
                p { (SUSPECTS) ":" }
                ol {
                    @for suspect in suspects {
                        li {
                            code { (suspect.function) } " at "
                            code title=(suspect.file) { (place(suspect)) } ": " (signs(suspect))
                        }
                    }
                }
            }
        }
    }
}
