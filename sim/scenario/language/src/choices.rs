//! Random choices in a scenario file. A seed resolves them, and `parse` then reads the result.
//!
//! * `{a|b}` is replaced by one of its alternatives, which may be empty or contain more choices.
//! * `? LINE` is included for half of the seeds, and `20x LINE` twenty times.
//! * `either LINE`, followed by `or LINE`, includes one of these lines.
//! * `and LINE` joins the line above it, so that `?`, `20x`, `either` or `or` covers both.
//! * `${members}` stands for all members' names. Lines with `${each}` are repeated per member.
//! * A line `profile SETTINGS` marks the file as a part of a scenario, which a sweep completes.
//!
//! Errors and generated scripts keep the line numbers of the file.

mod pairs;
mod source;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use detsim_kernel::seed::{Draw, Streams};

pub use self::pairs::Pairs;
use self::source::{EACH, Group, MEMBERS, Mark, Piece, Source, SourceLine};
use crate::ast::Line;
use crate::capability::Capability;
use crate::{Script, SyntaxError, Vocabulary, needs, parse, refuse_idle};

/// How many invalid combinations a seed may hit before it falls back to the first alternative of
/// every choice. The limit ends the search in a file whose combinations are nearly all invalid.
const DRAWS_MAX: usize = 100;

/// A scenario file with choices. It prints as its canonical text.
#[derive(Clone, Debug)]
pub struct Template {
    file: String,
    source: Source,
    vocabulary: Vocabulary,
    needs: Vec<Capability>,
}

/// Identifies the choice for which a random number is needed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Decision {
    /// Whether the `?` line with this number is included (alternative 0) or left out.
    Optional(u32),
    /// The branch of the `either` in the line with this number.
    Either(u32),
    /// The `{a|b}` that begins at this position.
    Braces { line: u32, column: u32 },
    /// The cluster's `size=`.
    Size,
    /// The number is discarded. It only keeps later choices stable: see `expand_group`.
    Unused,
}

/// Given a decision and its number of alternatives, returns the index of the chosen one.
type Pick<'a> = &'a mut dyn FnMut(Decision, usize) -> usize;

/// Numbers all alternatives of a file, as [`Pairs`] needs. Those of one choice are consecutive.
#[derive(Default)]
struct Numbering {
    firsts: BTreeMap<Decision, usize>,
    /// The lowest number that no alternative has yet.
    next: usize,
}

impl Numbering {
    /// The number of the first of a decision's `count` alternatives. A new decision gets the next
    /// free numbers.
    fn first_of(&mut self, decision: Decision, count: usize) -> usize {
        let first = *self.firsts.entry(decision).or_insert(self.next);
        self.next = self.next.max(first + count);
        first
    }
}

/// A line after all its choices have been made.
#[derive(Clone, Default)]
struct Chosen {
    number: u32,
    text: String,
    /// For each character, its column in the file. Replacing `${each}` or `${members}` does not
    /// update this, so the column of an error after one of them is only approximate.
    columns: Vec<u32>,
}

impl Template {
    /// Reads a file; `None` if it is a plain script for `parse`. Also returns sample scripts, which
    /// together contain every alternative. The first sample has the first of each choice.
    ///
    /// # Errors
    ///
    /// If a choice is malformed, or a sample is not a valid script.
    pub fn read(
        file: &str,
        text: &str,
        vocabulary: Vocabulary,
    ) -> Result<Option<(Template, Vec<Script>)>, Vec<SyntaxError>> {
        crate::limits::check_shape(file, text)?;
        let source = Source::read(file, text).map_err(|error| vec![error])?;
        if source.lines.iter().all(|line| line.mark == Mark::Plain && line.is_literal()) {
            return Ok(None);
        }
        let mut template = Template { file: file.into(), source, vocabulary, needs: Vec::new() };
        let samples = template.samples()?;
        for need in samples.iter().flat_map(|sample| needs(sample, vocabulary)) {
            if !template.needs.contains(&need.capability) {
                template.needs.push(need.capability);
            }
        }
        Ok(Some((template, samples)))
    }

    /// The number and the settings of the `profile` line, if the file has one.
    pub fn profile(&self) -> Option<(u32, &str)> {
        let line = self.source.lines.iter().find(|line| line.mark == Mark::Profile)?;
        Some((line.number, &line.text))
    }

    /// The capabilities that any of the alternatives needs.
    pub fn needs(&self) -> &[Capability] {
        &self.needs
    }

    /// The script of a seed.
    pub fn of_seed(&self, seed: u64) -> Script {
        let streams = Streams::new(seed);
        let mut choices = streams.stream("choices");
        let mut sizes = streams.stream("choices/size");
        self.draw_runnable(&mut |decision, count| {
            let stream = if decision == Decision::Size { &mut sizes } else { &mut choices };
            stream.below(count as u64) as usize
        })
    }

    /// The possible sizes of the cluster, in the order in which `size=` lists them. If the file
    /// leaves the size to the runner (see `expand`), the only entry is the number of all members.
    pub fn sizes(&self) -> Vec<usize> {
        let mut sizes = Vec::new();
        // The number of sizes is known only once the first expansion has asked for one.
        let mut listed = 1;
        while sizes.len() < listed {
            let lines = self.expand(&mut |decision, count| match decision {
                Decision::Size => {
                    listed = count;
                    sizes.len()
                }
                _ => 0,
            });
            let words = lines
                .iter()
                .filter(|line| is_cluster(&line.text))
                .flat_map(|line| line.text.split_whitespace());
            // The names follow `cluster`, and end at the first setting or at the comment.
            let members = words.skip(1).take_while(|word| !word.contains(['=', '#']));
            sizes.push(members.count());
        }
        sizes
    }

    /// Returns script number `nth` of a series whose scripts cover pairs of alternatives: see
    /// [`Pairs`]. Script 0 has all optional lines. `size` is an index into [`Template::sizes`],
    /// and wraps around if the file has fewer sizes.
    pub fn of_series(&self, series: &Streams, nth: u32, size: usize) -> Script {
        let mut pairs = Pairs::new(series.stream("pairs"));
        let mut random = series.stream("repeats");
        let mut numbering = Numbering::default();
        // A row is one script of the series. Its choices depend on those of all earlier rows,
        // which are therefore replayed.
        let mut row = 0;
        loop {
            let mut made = BTreeSet::new();
            let mut pick = |decision, count: usize| match decision {
                Decision::Size => size % count,
                // If a group is repeated, only its first round takes part in the coverage of pairs.
                Decision::Optional(_) | Decision::Either(_) | Decision::Braces { .. }
                    if !made.contains(&decision) =>
                {
                    made.insert(decision);
                    let is_forced = row == 0 && matches!(decision, Decision::Optional(_));
                    let first = numbering.first_of(decision, count);
                    let allowed = first..first + if is_forced { 1 } else { count };
                    // All alternatives have the same weight.
                    pairs.choose(&Vec::from_iter(allowed.map(|number| (number, 1)))) - first
                }
                _ => random.below(count as u64) as usize,
            };
            if row == nth {
                return self.draw_runnable(&mut pick);
            }
            self.expand(&mut pick);
            pairs.next_row();
            row += 1;
        }
    }

    /// Makes all choices. Alternatives that are valid alone may be invalid together, and the
    /// choices are then made again. After `DRAWS_MAX` attempts, the result is the first sample.
    fn draw_runnable(&self, pick: Pick<'_>) -> Script {
        for _ in 0..DRAWS_MAX {
            if let Ok(script) = self.expand_and_parse(pick)
                && self.admits(&script)
            {
                return script;
            }
        }
        self.expand_and_parse(&mut |_, _| 0).expect("`read` has parsed this as the first sample")
    }

    /// Whether a combination of alternatives that parses may also be run.
    fn admits(&self, script: &Script) -> bool {
        // Callers rely on `needs` to learn whether a file can start programs, so a combination
        // must not form an `app` line that no sample has.
        let hides_app = !self.needs.contains(&Capability::Apps)
            && needs(script, self.vocabulary).any(|need| need.capability == Capability::Apps);
        // A profile is only a part of a scenario, so its statements may seem to have no effect.
        !hides_app && (self.profile().is_some() || refuse_idle("", script, self.vocabulary).is_ok())
    }

    /// Builds one script for each alternative. All unrelated choices in it take their first
    /// alternative. The search is breadth-first: a sample that meets a decision for the first time
    /// queues one more sample for each of the other alternatives.
    fn samples(&self) -> Result<Vec<Script>, Vec<SyntaxError>> {
        let mut samples = Vec::new();
        let mut seen = BTreeSet::from([Decision::Unused]);
        let mut pending = VecDeque::from([BTreeMap::new()]);
        while let Some(fixed) = pending.pop_front() {
            samples.push(self.expand_and_parse(&mut |decision, count| {
                if seen.insert(decision) {
                    let with = |index| fixed.clone().into_iter().chain([(decision, index)]);
                    pending.extend((1..count).map(|index| with(index).collect()));
                }
                // All `cluster` lines share `Decision::Size`, but may list different numbers of
                // sizes. So a fixed index can be out of range.
                fixed.get(&decision).copied().filter(|index| *index < count).unwrap_or(0)
            })?);
        }
        Ok(samples)
    }

    /// Makes all choices and parses the result. Lines and errors get their positions in the file.
    fn expand_and_parse(&self, pick: Pick<'_>) -> Result<Script, Vec<SyntaxError>> {
        let lines = self.expand(pick);
        let text: String = lines.iter().flat_map(|line| [&line.text, "\n"]).collect();
        let locate = |mut error: SyntaxError| {
            if let Some(Chosen { number, columns, .. }) = lines.get(error.line as usize - 1) {
                let end = columns.last().map_or(1, |last| last + 1);
                error.column = columns.get(error.column as usize - 1).copied().unwrap_or(end);
                error.line = *number;
            }
            error
        };
        let mut script = parse(&self.file, &text, self.vocabulary)
            .map_err(|errors| errors.into_iter().map(locate).collect::<Vec<_>>())?;
        for line in &mut script.lines {
            line.number = lines[line.number as usize - 1].number;
        }
        Ok(script)
    }

    /// Makes all choices, and replaces `${members}` and `${each}`.
    fn expand(&self, pick: Pick<'_>) -> Vec<Chosen> {
        let mut expanded = Vec::new();
        let mut members = Vec::new();
        // The size is chosen here only if the text depends on it. Otherwise the runner chooses it,
        // as for a plain script.
        let needs_members =
            self.profile().is_some() || self.source.lines.iter().any(SourceLine::names_members);
        for group in &self.source.groups {
            let first = &self.source.lines[group[0].start];
            let rounds = if let Mark::Times(count) = first.mark { count } else { 1 };
            for _ in 0..rounds {
                let mut lines = self.expand_group(group, pick);
                for line in &mut lines {
                    if needs_members && is_cluster(&line.text) {
                        members = resize_cluster(&mut line.text, pick);
                    }
                }
                let all = members.join(" ");
                // Without members, `${each}` stays in the text, and the parser reports it.
                let once = [EACH.to_owned()];
                let has_each = lines.iter().any(|line| line.text.contains(EACH));
                let each = if has_each && !all.is_empty() { &members[..] } else { &once };
                for member in each {
                    expanded.extend(lines.iter().cloned().map(|line| Chosen {
                        text: line.text.replace(EACH, member).replace(MEMBERS, &all),
                        ..line
                    }));
                }
            }
        }
        for line in &mut expanded {
            let comment = &self.source.lines[line.number as usize - 1].comment;
            line.text.extend(comment.iter().flat_map(|comment| [" #", comment]));
        }
        expanded
    }

    /// Makes a group's choices. It draws the same numbers with and without `?`, so that adding a
    /// `?` to a statement other than `cluster` changes no other choice of a seed.
    fn expand_group(&self, group: &Group, pick: Pick<'_>) -> Vec<Chosen> {
        let first = &self.source.lines[group[0].start];
        let mut is_left_out = false;
        if first.mark == Mark::Optional {
            is_left_out = pick(Decision::Optional(first.number), 2) == 1;
        } else if !first.pieces.is_empty() && !is_cluster(&first.text) {
            pick(Decision::Unused, 2);
        }
        // Only the group of an `either` has more than one branch.
        let either = Decision::Either(first.number);
        let branch = if first.mark == Mark::Either { pick(either, group.len()) } else { 0 };
        // The lines are expanded even if they are left out, so that their choices are drawn.
        let mut lines = Vec::new();
        for line in &self.source.lines[group[branch].clone()] {
            let mut chosen = Chosen { number: line.number, ..Chosen::default() };
            chosen.add(&line.pieces, pick);
            lines.push(chosen);
        }
        if is_left_out { Vec::new() } else { lines }
    }
}

impl Chosen {
    /// Appends the pieces, with one alternative of each choice.
    fn add(&mut self, pieces: &[Piece], pick: Pick<'_>) {
        for piece in pieces {
            match piece {
                Piece::Letter(column, letter) => {
                    self.text.push(*letter);
                    self.columns.push(*column);
                }
                Piece::Choice(column, alternatives) => {
                    let decision = Decision::Braces { line: self.number, column: *column };
                    let index = pick(decision, alternatives.len());
                    self.add(&alternatives[index], pick);
                }
            }
        }
    }
}

fn is_cluster(line: &str) -> bool {
    line.starts_with("cluster ")
}

/// Draws the `size=` of a `cluster` line, and returns the remaining members. The other names and
/// the setting become spaces, which keeps the columns. An invalid size is left for the parser, and
/// so is a `size=` that does not directly follow the names.
fn resize_cluster(line: &mut String, pick: Pick<'_>) -> Vec<String> {
    let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let end = words.iter().take_while(|word| !word.contains('=')).count();
    let names: Vec<usize> = (1..end).filter(|at| !words[*at].is_empty()).collect();
    let legal = |size: &str| size.parse().ok().filter(|size| (1..=names.len()).contains(size));
    let sizes = words.get(end).and_then(|word| word.strip_prefix("size="));
    let sizes: Option<Vec<usize>> = sizes.and_then(|list| list.split('|').map(legal).collect());
    let mut size = names.len();
    if let Some(sizes) = sizes {
        size = sizes[pick(Decision::Size, sizes.len())];
        for word in &mut words[names[size - 1] + 1..=end] {
            *word = " ".repeat(word.len());
        }
        *line = words.join(" ");
    }
    names[..size].iter().map(|at| words[*at].clone()).collect()
}

impl fmt::Display for Template {
    /// Prints the canonical text. A line with choices cannot be parsed, so it is printed as
    /// written.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let samples = self.samples().expect("`read` has parsed them");
        let parsed =
            samples.iter().flat_map(|sample| &sample.lines).filter(|line| line.repeat.is_none());
        let parsed: BTreeMap<_, _> =
            parsed.filter_map(|line| Some((line.number, line.statement.as_ref()?))).collect();
        let mut lines = Vec::new();
        let mut depth = 0_usize;
        for line in &self.source.lines {
            // The parsed `cluster` line may have lost members to `resize_cluster`.
            let is_fixed = line.is_literal() && !is_cluster(&line.text);
            let statement = parsed.get(&line.number).filter(|_| is_fixed);
            let text = statement.map_or_else(|| line.text.clone(), ToString::to_string);
            let comment = Line { comment: line.comment.clone(), ..Line::default() };
            depth = depth.saturating_sub(usize::from(text == "end"));
            let indent = "  ".repeat(depth + usize::from(line.mark == Mark::And));
            let words = format!("{} {text}", line.mark);
            let content = format!("{} {comment}", words.trim_end());
            lines.push((indent + content.trim_start()).trim_end().to_owned());
            depth += usize::from(text.starts_with("repeat "));
        }
        lines.dedup_by(|one, other| one.is_empty() && other.is_empty());
        writeln!(f, "{}", lines.join("\n").trim())
    }
}
