//! A script as lines of words. Any part can be removed or reduced without interpreting it; the
//! parser decides whether the result is still valid.

mod parts;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

use detsim_harness::run::{OPTIONS, is_unshrinkable};
use detsim_language::Vocabulary;
use detsim_language::ast::Statement;
use detsim_language::value::{Settings, Value, ValueType, show_duration};
use detsim_language::{Script, parse, refuse_idle};

/// Settings that are never shrunk. They define the guarantees checked, the programs under test, or
/// the revision at which a restored cluster continues. Without one of them a run could
/// fail in the same way for another reason: a restore without its bump takes revisions back.
/// Each kind of fault may add settings of its own.
const KEPT: [&str; 14] = [
    NO_COMPACTIONS,
    "cmd=",
    "files=",
    "restart=",
    "cpus=",
    "except=",
    "warn=",
    "planted=",
    "reproduce=",
    "recovery=",
    "within=",
    "client-timeout=",
    "bump-revision=",
    "mark-compacted",
];

/// Without this word, a workload would compact again.
const NO_COMPACTIONS: &str = "compactions=0%";

/// Settings whose values are lists of independent items.
const LISTS: [&str; 2] = ["go-variables=", "feature-gates="];

/// The last word of a line that its author has pinned.
const PINNED: &str = "# pin";
/// The last word of a line on which an unmet expectation depends. It is pinned without a comment.
const NEEDED: &str = "#";

/// The fractions to which a number is reduced, most aggressive first.
const SHARES: [(u32, u32); 6] = [(0, 1), (1, 16), (1, 4), (1, 2), (3, 4), (9, 10)];

/// The fractions for numbers other than the length of a `run`, which matter less.
const FEW_SHARES: [(u32, u32); 3] = [(0, 1), (1, 8), (1, 2)];

/// The first words of the lines that most failures need.
const FRAME: [&str; 7] = ["option", "cluster", "member", "app", "workload", "run", "check"];

/// A digest of the words that a change removes and adds, wherever they stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edit(u64);

/// A word's position: line index and word index.
pub type Position = (usize, usize);

/// A script's statements, each a line of words, in their canonical form.
#[derive(Clone, Debug)]
pub struct Lines {
    lines: Vec<Vec<String>>,
    vocabulary: Vocabulary,
}

impl PartialEq for Lines {
    fn eq(&self, other: &Lines) -> bool {
        self.lines == other.lines
    }
}

/// A `run` statement with the `at` statements scheduled during it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunPhase {
    /// The time and index of each `at` line, sorted by time.
    moments: Vec<(Duration, usize)>,
    /// The duration and line index of the `run`.
    end: (Duration, usize),
}

impl Lines {
    /// A script's lines without comments, default options and the seed, which each attempt sets.
    /// The statements whose indices are `needed` stay as they are, like the pinned ones.
    pub fn of(script: &Script, vocabulary: Vocabulary, needed: &BTreeSet<usize>) -> Lines {
        let lines = script.steps().into_iter().enumerate().filter_map(|(at, step)| {
            let statement = match step.statement {
                Statement::Seed(_) | Statement::Needs(_) => return None,
                Statement::Option(settings) => {
                    let explicit = settings.0.iter().filter(|(name, value)| !is_usual(name, value));
                    let explicit = Settings(explicit.cloned().collect());
                    (!explicit.0.is_empty()).then_some(Statement::Option(explicit))?
                }
                other => other.clone(),
            };
            let mut line = words(&statement.to_string());
            let mark = step.is_pinned.then_some(PINNED).or(needed.contains(&at).then_some(NEEDED));
            line.extend(mark.map(str::to_owned));
            Some(line)
        });
        Lines { lines: lines.collect(), vocabulary }
    }

    /// Whether these lines have all the pinned ones of `other`, word for word.
    pub fn keeps_pins_of(&self, other: &Lines) -> bool {
        let own = self.lines.iter();
        let others = other.lines.iter();
        own.filter(|line| is_pinned(line)).eq(others.filter(|line| is_pinned(line)))
    }

    /// The number of lines.
    pub fn len(&self) -> usize {
        self.lines.len()
    }

    /// The lines as text.
    pub fn text(&self) -> String {
        let text = |line: &Vec<String>| {
            let words = line.iter().map(String::as_str).filter(|word| *word != NEEDED);
            words.collect::<Vec<&str>>().join(" ") + "\n"
        };
        self.lines.iter().map(text).collect()
    }

    /// A digest of the text.
    pub fn digest(&self) -> u64 {
        digest(&self.lines)
    }

    /// The change that leads from `earlier` to these lines.
    pub fn edit_of(&self, earlier: &Lines) -> Edit {
        let mut counts: BTreeMap<(&str, &str), i64> = BTreeMap::new();
        for (lines, sign) in [(self, 1), (earlier, -1)] {
            for line in &lines.lines {
                line.iter().for_each(|word| *counts.entry((&line[0], word)).or_default() += sign);
            }
        }
        counts.retain(|_, count| *count != 0);
        Edit(digest(&counts))
    }

    /// Parses the lines with a seed; `None` if they are not a valid script.
    pub fn script(&self, seed: u64) -> Option<Script> {
        let text = format!("seed {seed}\n{}", self.text());
        let script = parse("", &text, self.vocabulary).ok()?;
        refuse_idle("", &script, self.vocabulary).is_ok().then_some(script)
    }

    /// The indices of the lines that begin with `word`.
    pub fn beginning(&self, word: &str) -> BTreeSet<usize> {
        let lines = self.lines.iter().enumerate();
        lines.filter(|(_, line)| line[0] == word).map(|(at, _)| at).collect()
    }

    /// The lines that may be removed.
    fn free(&self) -> Vec<usize> {
        (0..self.lines.len()).filter(|line| !is_pinned(&self.lines[*line])).collect()
    }

    /// Those of them that most failures need: `FRAME`, and the first `start`.
    pub fn frame(&self) -> Vec<usize> {
        let start = self.beginning("start").pop_first();
        let is_frame = |at: &usize| Some(*at) == start || FRAME.contains(&&*self.lines[*at][0]);
        self.free().into_iter().filter(is_frame).collect()
    }

    /// The others.
    pub fn details(&self) -> Vec<usize> {
        let frame = self.frame();
        self.free().into_iter().filter(|line| !frame.contains(line)).collect()
    }

    /// Candidates that keep only their `check` lines after a `run`, `settle` or `converge`;
    /// shortest first.
    pub fn without_ends(&self) -> Vec<Lines> {
        let ends = ["run", "settle", "converge"].into_iter().flat_map(|word| self.beginning(word));
        let without = |end: usize| {
            let later = self.free().into_iter().filter(|at| *at > end);
            self.without_lines(&later.filter(|at| self.lines[*at][0] != "check").collect())
        };
        BTreeSet::from_iter(ends).into_iter().map(without).collect()
    }

    /// A copy without the given lines.
    pub fn without_lines(&self, lines: &BTreeSet<usize>) -> Lines {
        let kept = self.lines.iter().enumerate().filter(|(at, _)| !lines.contains(at));
        Lines { lines: kept.map(|(_, line)| line.clone()).collect(), ..*self }
    }

    /// The words that may be removed: all but statement keywords and `KEPT` settings.
    pub fn words(&self) -> Vec<Position> {
        let lines = self.free().into_iter();
        let positions =
            lines.flat_map(|line| (1..self.lines[line].len()).map(move |at| (line, at)));
        let is_kept =
            |word: &str| is_unshrinkable(word) || KEPT.iter().any(|kept| word.starts_with(kept));
        positions.filter(|position| !is_kept(self.word(*position))).collect()
    }

    fn word(&self, (line, at): Position) -> &str {
        &self.lines[line][at]
    }

    fn with_word(&self, (line, at): Position, word: String) -> Lines {
        let mut lines = self.clone();
        lines.lines[line][at] = word;
        lines
    }

    /// A copy without the given words. A line reduced to its keyword is removed too.
    pub fn without_words(&self, positions: &[Position]) -> Lines {
        let positions: BTreeSet<&Position> = positions.iter().collect();
        let lines = self.lines.iter().enumerate().filter_map(|(at, line)| {
            let words =
                line.iter().enumerate().filter(|(word, _)| !positions.contains(&(at, *word)));
            let left: Vec<String> = words.map(|(_, word)| word.clone()).collect();
            (line.len() == 1 || left.len() > 1).then_some(left)
        });
        Lines { lines: lines.collect(), ..*self }
    }

    /// The different items of the `LISTS`.
    pub fn items(&self) -> Vec<String> {
        let all = self.words().into_iter().flat_map(|position| items(self.word(position)));
        BTreeSet::from_iter(all).into_iter().map(str::to_owned).collect()
    }

    /// A copy without these items, and without the lists that become empty.
    pub fn without_items(&self, gone: &[String]) -> Lines {
        let mut lines = self.clone();
        let mut empty = Vec::new();
        for position in self.words() {
            let word = self.word(position);
            let all = items(self.word(position));
            let left =
                Vec::from_iter(all.iter().copied().filter(|it| gone.iter().all(|gone| gone != it)));
            if left.len() < all.len() {
                empty.extend(left.is_empty().then_some(position));
                lines =
                    lines.with_word(position, format!("{}\"{}\"", parts(word).0, left.join(",")));
            }
        }
        lines.without_words(&empty)
    }

    /// A copy whose workloads do not compact. A compaction that stays is named as a cause.
    pub fn without_compactions(&self) -> Lines {
        let settings = self
            .words()
            .into_iter()
            .filter(|it| parts(self.word(*it)).0 == parts(NO_COMPACTIONS).0);
        settings.fold(self.clone(), |lines, position| {
            lines.with_word(position, NO_COMPACTIONS.to_owned())
        })
    }

    /// A copy in which all stalls are at these lines of source, and nowhere else.
    pub fn stalling_at(&self, places: &[String]) -> Lines {
        let sorted = Vec::from_iter(BTreeSet::from_iter(places).into_iter().cloned());
        let setting = format!("places=\"{}\"", sorted.join(","));
        let mut lines = self.clone();
        for at in self.stalls() {
            let line = &mut lines.lines[at];
            if line.iter().all(|it| it != "never") {
                line.retain(|word| !word.contains('=') || word.starts_with("longest="));
                line.push(setting.clone());
            }
        }
        lines
    }

    /// The members that may be removed.
    pub fn members(&self) -> Vec<String> {
        let is_declared =
            |line: &&Vec<String>| matches!(line[0].as_str(), "cluster" | "member" | "app");
        let declared = self.lines.iter().filter(is_declared).filter(|line| !is_pinned(line));
        let names = declared.flat_map(|line| line[1..].iter().filter(|word| !word.contains('=')));
        names.cloned().collect()
    }

    /// A copy without any mention of the given members, and without lines that become invalid.
    pub fn without_members(&self, names: &[String]) -> Lines {
        let names_one = |word: &String| {
            let name = word.strip_prefix("via=").unwrap_or(word);
            names.iter().any(|it| it == name)
        };
        let lines = self.lines.iter().map(|line| {
            line.iter().filter(|word| !names_one(word)).cloned().collect::<Vec<String>>()
        });
        let mut left = Lines { lines: lines.filter(|line| !line.is_empty()).collect(), ..*self };
        // Removing a declaration can invalidate more lines, so repeat until the script parses.
        while let Err(errors) = parse("", &left.text(), self.vocabulary) {
            let wrong = errors.iter().map(|error| (error.line as usize).saturating_sub(1));
            let legal = left.without_lines(&wrong.collect());
            if legal == left {
                break;
            }
            left = legal;
        }
        left
    }

    /// The words with a reducible number, except the times of `run` and `at`.
    pub fn numbers(&self) -> Vec<Position> {
        let is_time = |position: &Position| position.1 == 1 && self.is_timed(position.0);
        let all = self.words().into_iter().filter(|position| !is_time(position));
        // More heartbeats explain nothing, and make every later attempt dearer.
        let all = all.filter(|position| !self.word(*position).starts_with("heartbeat-interval="));
        all.filter(|position| !smaller(self.word(*position)).is_empty()).collect()
    }

    fn is_timed(&self, line: usize) -> bool {
        matches!(self.lines[line][0].as_str(), "run" | "at")
    }

    /// Candidates with a smaller number at `position`, most aggressive first.
    pub fn with_smaller(&self, position: Position) -> Vec<Lines> {
        smaller(self.word(position))
            .into_iter()
            .map(|word| self.with_word(position, word))
            .collect()
    }

    /// The words with a duration that could be rounded.
    pub fn uneven(&self) -> Vec<Position> {
        let words = self.words().into_iter();
        words.filter(|position| !rounder(self.word(*position)).is_empty()).collect()
    }

    /// Candidates with a rounded duration at `position`, fewest digits first.
    pub fn with_rounder(&self, position: Position) -> Vec<Lines> {
        rounder(self.word(position))
            .into_iter()
            .map(|word| self.with_word(position, word))
            .collect()
    }

    /// Every `run` with its `at` lines.
    pub fn phases(&self) -> Vec<RunPhase> {
        let mut phases = Vec::new();
        let mut moments = Vec::new();
        for (at, line) in self.lines.iter().enumerate() {
            let time = line.get(1).and_then(|word| match ValueType::Duration.read(word) {
                Some(Value::Duration(time)) => Some(time),
                _ => None,
            });
            match (line[0].as_str(), time) {
                ("at", Some(time)) => moments.push((time, at)),
                ("run", Some(time)) => {
                    moments.sort();
                    phases
                        .push(RunPhase { moments: std::mem::take(&mut moments), end: (time, at) });
                }
                _ => {}
            }
        }
        phases
    }

    /// Candidates with a shorter `run`, minus the `at` lines past its end; shortest first.
    pub fn with_sooner_end(&self, phase: &RunPhase) -> Vec<Lines> {
        let (lasts, end) = phase.end;
        let sooner = SHARES.iter().map(|(part, of)| lasts * *part / *of);
        let with = |lasts: Duration| {
            let mut lines = self.clone();
            lines.set_time(end, lasts);
            let late = phase.moments.iter().filter(|(at, _)| *at >= lasts);
            lines.without_lines(&late.map(|(_, line)| *line).collect())
        };
        sooner.filter(|time| !time.is_zero()).map(with).collect()
    }

    /// Candidates that shorten one gap between a `run`'s actions, moving all later ones earlier.
    /// `pause` is the gap's index; the last gap precedes the end.
    pub fn with_shorter_pause(&self, phase: &RunPhase, pause: usize) -> Vec<Lines> {
        let mut times = phase.moments.clone();
        times.push(phase.end);
        let since = if pause == 0 { Duration::ZERO } else { times[pause - 1].0 };
        let lasts = times[pause].0.saturating_sub(since);
        let shorter = |(part, of): &(u32, u32)| {
            let less = lasts - lasts * *part / *of;
            let mut lines = self.clone();
            for (at, line) in &times[pause..] {
                lines.set_time(*line, at.saturating_sub(less));
            }
            lines
        };
        if lasts.is_zero() { Vec::new() } else { FEW_SHARES.iter().map(shorter).collect() }
    }

    fn set_time(&mut self, line: usize, time: Duration) {
        self.lines[line][1] = show_duration(time);
    }

    /// A copy with `statements` inserted before the first line that begins with `word`.
    pub fn with_before(&self, word: &str, statements: &[Statement]) -> Lines {
        let at = self.beginning(word).first().copied().unwrap_or(self.lines.len());
        let mut lines = self.lines.clone();
        lines.splice(at..at, statements.iter().map(|statement| words(&statement.to_string())));
        Lines { lines, ..*self }
    }

    /// The setup before the first `run`, without workloads, nemeses and `at` lines.
    pub fn before_run(&self) -> Lines {
        let end = self.beginning("run").first().copied().unwrap_or(self.lines.len());
        let before = Lines { lines: self.lines[..end].to_vec(), ..*self };
        let waits = |word| before.beginning(word);
        before.without_lines(&["at", "workload", "nemesis"].into_iter().flat_map(waits).collect())
    }
}

impl RunPhase {
    /// The indices of the gaps before each action and before the end.
    pub fn pauses(&self) -> Range<usize> {
        0..self.moments.len() + 1
    }

    /// How long it lasts.
    pub fn lasts(&self) -> Duration {
        self.end.0
    }
}

fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn is_pinned(line: &[String]) -> bool {
    line.last().is_some_and(|word| word == PINNED || word == NEEDED)
}

/// Whether an option has its default value.
fn is_usual(name: &str, value: &Value) -> bool {
    let option = OPTIONS.iter().find(|option| option.name == name);
    option.is_some_and(|option| option.kind.read(option.default).as_ref() == Some(value))
}

/// Splits a statement at unquoted spaces.
fn words(statement: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    let mut is_escaped = false;
    for letter in statement.chars() {
        match letter {
            ' ' if !is_quoted => {
                words.push(String::new());
                continue;
            }
            '"' if !is_escaped => is_quoted = !is_quoted,
            _ => {}
        }
        is_escaped = letter == '\\' && !is_escaped;
        words.last_mut().expect("there is always one").push(letter);
    }
    words
}

/// Splits a word into `name=` and value.
fn parts(word: &str) -> (&str, &str) {
    let at = word.find('=').map_or(0, |sign| sign + 1);
    word.split_at(at)
}

/// The items of a word that is one of the `LISTS`.
fn items(word: &str) -> Vec<&str> {
    let (name, list) = parts(word);
    list.trim_matches('"').split(',').filter(|_| LISTS.contains(&name)).collect()
}

fn value(text: &str) -> Option<Value> {
    let kinds = [
        ValueType::Count,
        ValueType::Rate,
        ValueType::Duration,
        ValueType::Size,
        ValueType::Percent,
        ValueType::Span,
    ];
    kinds.into_iter().find_map(|kind| kind.read(text))
}

/// Variants of a word with a smaller number, smallest first; empty if it has no number.
fn smaller(word: &str) -> Vec<String> {
    let (name, text) = parts(word);
    let Some(value) = value(text) else { return Vec::new() };
    let share = |(part, of): &(u32, u32)| {
        let count = |number: u64| (number * u64::from(*part) / u64::from(*of)).max(1);
        let time = |time: Duration| time * *part / *of;
        match value {
            Value::Count(number) => Value::Count(count(number)),
            Value::Rate(number) => Value::Rate(count(number)),
            Value::Size(number) => Value::Size(count(number)),
            Value::Percent(number) => Value::Percent(number * part / of),
            Value::Duration(lasts) => Value::Duration(time(lasts)),
            Value::Span(low, high) => Value::Span(time(low), time(high)),
            ref other => other.clone(),
        }
    };
    let mut all: Vec<String> = FEW_SHARES
        .iter()
        .map(|of| format!("{name}{}", share(of)))
        .filter(|it| it != word)
        .collect();
    all.dedup();
    all
}

/// Variants of a word with its duration rounded up, fewest digits first.
fn rounder(word: &str) -> Vec<String> {
    let (name, text) = parts(word);
    let Some(Value::Duration(time)) = ValueType::Duration.read(text) else { return Vec::new() };
    let nanos = time.as_nanos() as u64;
    let digits = nanos.checked_ilog10().unwrap_or(0);
    let rounded = (1..=3).filter_map(|kept: u32| {
        let unit = 10_u64.pow(digits.checked_sub(kept - 1)?);
        Some(Duration::from_nanos(nanos.div_ceil(unit) * unit))
    });
    let mut all: Vec<String> = rounded
        .map(|time| format!("{name}{}", show_duration(time)))
        .take_while(|it| it != word)
        .collect();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use detsim_harness::run::VOCABULARY;

    use super::*;

    fn lines(text: &str) -> Lines {
        Lines::of(
            &parse("it", text, VOCABULARY).expect("it is legal"),
            VOCABULARY,
            &BTreeSet::new(),
        )
    }

    const PLAN: &str = "seed 7\noption planted=none recovery=16s\ncluster n1 n2 n3 n4\nmember n5\n\
        start all\nat 2s cut n1 n4 | n2 n3\nat 5s kill n4\nat 6s put \"a b\" v via=n4\nrun 10s\n\
        member-add n5 via=n1\ncheck all\n";

    #[test]
    fn removed_members_are_not_mentioned_anywhere() {
        let left = lines(PLAN).without_members(&["n4".to_owned(), "n5".to_owned()]);
        assert_eq!(
            left.text(),
            "option recovery=16s\ncluster n1 n2 n3\nstart all\nat 2s cut n1 | n2 n3\n\
             at 6s put \"a b\" v\nrun 10s\ncheck all\n"
        );
        assert!(left.script(7).is_some());
    }

    #[test]
    fn shortening_a_pause_moves_later_actions_earlier() {
        let lines = lines(PLAN);
        let phases = lines.phases();
        let [phase] = phases.as_slice() else { panic!("there is one run: {phases:?}") };
        assert_eq!(phase.pauses(), 0..4);
        let times = |lines: &Lines| {
            let timed = (0..lines.len()).filter(|line| lines.is_timed(*line));
            timed.map(|line| lines.word((line, 1))).collect::<Vec<&str>>().join(" ")
        };
        let shorter = lines.with_shorter_pause(phase, 1);
        assert_eq!(times(&shorter[0]), "2s 2s 3s 7s");
        assert_eq!(times(&shorter[2]), "2s 3.5s 4.5s 8.5s");
        let sooner = lines.with_sooner_end(phase);
        assert_eq!(times(&sooner[0]), "625ms");
        assert_eq!(times(&sooner[2]), "2s 5s");
    }

    #[test]
    fn numbers_are_reduced_and_rounded_except_in_kept_settings() {
        assert_eq!(smaller("rate=200/s"), ["rate=1/s", "rate=25/s", "rate=100/s"]);
        assert_eq!(smaller("latency=1ms..4ms")[2], "latency=500us..2ms");
        assert_eq!(smaller("clients=1"), [""; 0]);
        assert_eq!(smaller("all"), [""; 0]);
        assert_eq!(rounder("1.234567s"), ["2s", "1.3s", "1.24s"]);
        assert_eq!(rounder("2s"), [""; 0]);
        let kept: Vec<Position> =
            lines(PLAN).words().into_iter().filter(|(at, _)| *at == 0).collect();
        assert_eq!(kept, []);
    }
}
