//! Collects what an importer does not understand. Such content may change the meaning of any
//! operation, so a history that has some is undecided.

use std::collections::BTreeMap;

use super::{Assumptions, Imported};

/// Each kind of content that is not understood, with its occurrences.
pub(super) struct Unsupported<'a> {
    assumptions: &'a Assumptions,
    found: BTreeMap<String, Occurrences>,
}

struct Occurrences {
    /// The location of the first occurrence.
    location: String,
    /// The number of later occurrences.
    repeats: usize,
}

impl<'a> Unsupported<'a> {
    pub fn new(assumptions: &'a Assumptions) -> Unsupported<'a> {
        Unsupported { assumptions, found: BTreeMap::new() }
    }

    /// Notes content at a location such as `line 12`.
    pub fn note(&mut self, what: String, location: &str) {
        self.found
            .entry(what)
            .and_modify(|known| known.repeats += 1)
            .or_insert_with(|| Occurrences { location: location.to_owned(), repeats: 0 });
    }

    /// Notes an unknown field that is set, unless the user has said that it can be ignored.
    pub fn field(&mut self, name: &str, location: &str) {
        let is_this_field =
            |ignored: &String| ignored.trim_start_matches(':').eq_ignore_ascii_case(name);
        if !self.assumptions.ignored_fields.iter().any(is_this_field) {
            let remedy =
                format!("if it changes no operation's meaning, pass --accept field={name}");
            self.note(format!("the field `{name}`; {remedy}"), location);
        }
    }

    /// An import without parts that lists the first few kinds of content that were not understood,
    /// in alphabetical order. `None` if everything was understood.
    pub fn undecided(&self, format: &'static str) -> Option<Imported> {
        /// The most kinds of content to list.
        const SHOWN_MAX: usize = 10;
        let line =
            |(what, Occurrences { location, repeats }): (&String, &Occurrences)| match repeats {
                0 => format!("{location}: {what}"),
                _ => format!("{location} and {repeats} more: {what}"),
            };
        let lines: Vec<String> = self.found.iter().take(SHOWN_MAX).map(line).collect();
        (!lines.is_empty()).then(|| Imported::not_understood(format, lines))
    }
}
