//! A script as lines of words. Any part can be removed or reduced without interpreting it; the
//! parser decides whether the result is still valid.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use detsim_harness::run::OPTIONS;
use detsim_language::ast::Statement;
use detsim_language::value::{Settings, Value, duration, show_duration};
use detsim_language::{Script, Vocabulary, parse, refuse_idle};

/// How important a line is believed to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Nothing is known about the line.
    Ordinary,
    /// The failure probably needs the line, because a finding cites its request, or because it
    /// elects the leader that a fault must hit.
    Cited,
    /// The failed expectation may depend on the line, so it is not changed.
    Needed,
    /// The line is part of a set-up that is valid only as a whole, and so is not changed.
    Setup,
    /// The user has marked the line with `# pin`.
    Pinned,
}

/// A statement in its canonical form, split into words. A trailing `; expect ...` counts as one
/// word.
#[derive(Clone, Debug, PartialEq)]
pub struct Line {
    pub words: Vec<String>,
    pub role: Role,
}

impl Line {
    /// Splits a statement at the spaces outside quotes.
    pub fn new(statement: &str, role: Role) -> Line {
        let mut words = vec![String::new()];
        let mut is_quoted = false;
        let mut is_escaped = false;
        for (index, letter) in statement.char_indices() {
            match letter {
                ' ' if !is_quoted => {
                    words.push(String::new());
                    continue;
                }
                ';' if !is_quoted => {
                    words.push(statement[index..].to_owned());
                    break;
                }
                '"' if !is_escaped => is_quoted = !is_quoted,
                _ => {}
            }
            is_escaped = letter == '\\' && !is_escaped;
            words.last_mut().expect("`words` starts with one element").push(letter);
        }
        Line { words, role }
    }

    /// The index of the line's keyword, which in an `at` line follows the time.
    pub fn keyword_index(&self) -> usize {
        if self.words[0] == "at" { 2 } else { 0 }
    }

    /// The word that says what the line does, such as `kill` in `at 2s kill n1`.
    pub fn keyword(&self) -> &str {
        self.words.get(self.keyword_index()).map_or("", String::as_str)
    }

    /// Whether the line must not be changed or removed.
    pub fn is_fixed(&self) -> bool {
        matches!(self.role, Role::Needed | Role::Setup | Role::Pinned)
    }

    /// The name that the line gives to the revision of its response, with `as=`.
    pub fn revision_name(&self) -> Option<&str> {
        // On a watch, `as=` names the watch itself.
        if self.keyword() == "watch" {
            return None;
        }
        self.words.iter().find_map(|word| word.strip_prefix("as="))
    }

    /// The words of the line that refer to a revision. Each is given as its index and the revision
    /// without any offset.
    pub fn revisions(&self) -> impl Iterator<Item = (usize, &str)> {
        self.words.iter().enumerate().filter_map(|(index, word)| {
            let is_compacted = self.keyword() == "compact" && index == self.keyword_index() + 1;
            let revision = if is_compacted { word } else { word.strip_prefix("rev=")? };
            Some((index, revision.split(['+', '-']).next()?))
        })
    }

    /// The time of an `at` line, or the length of a `run` or a `wait`.
    fn time(&self) -> Option<Duration> {
        match self.words[0].as_str() {
            "at" | "run" | "wait" => duration(self.words.get(1)?),
            _ => None,
        }
    }
}

/// A script without its comments and its seed. Each attempt sets its own seed.
#[derive(Clone, Debug)]
pub struct Lines {
    pub all: Vec<Line>,
    pub vocabulary: Vocabulary,
}

impl Lines {
    /// The lines of a script. The statements whose indices are `needed` stay as they are.
    pub fn of(script: &Script, vocabulary: Vocabulary, needed: &BTreeSet<usize>) -> Lines {
        let statements = script.steps().into_iter().enumerate().map(|(index, step)| {
            let role = if needed.contains(&index) { Role::Needed } else { Role::Ordinary };
            (step.statement.clone(), if step.is_pinned { Role::Pinned } else { role })
        });
        Lines::new(statements, vocabulary)
    }

    /// The lines of these statements, without the options that have their default values.
    pub fn new(all: impl IntoIterator<Item = (Statement, Role)>, vocabulary: Vocabulary) -> Lines {
        let lines = all.into_iter().filter_map(|(statement, role)| {
            let statement = match statement {
                Statement::Seed(_) | Statement::Needs(_) => return None,
                Statement::Option(Settings(mut options)) => {
                    // `Lines::script` makes every script lenient.
                    options.retain(|(name, value)| name != "lenient" && !is_default(name, value));
                    if options.is_empty() {
                        return None;
                    }
                    Statement::Option(Settings(options))
                }
                other => other,
            };
            Some(Line::new(&statement.to_string(), role))
        });
        let mut lines = Lines { all: lines.collect(), vocabulary };
        lines.fix_exact_setup();
        lines.fix_logins();
        lines
    }

    /// Fixes the lines about users if there is an application, which has its password in its own
    /// files. A program that cannot log in fails whether or not it has a bug.
    fn fix_logins(&mut self) {
        let has_app = self.has("app");
        for line in self.all.iter_mut().filter(|line| has_app && !line.is_fixed()) {
            if ["user", "role", "auth"].contains(&line.words[0].as_str()) {
                line.role = Role::Setup;
            }
        }
    }

    /// With exact flags, nothing fills in what a line has lost, and members without their flags
    /// form clusters of their own. So this fixes that option, the hosts, their first flags and
    /// their start.
    fn fix_exact_setup(&mut self) {
        const EXACT: &str = "exact-flags";
        let has_option =
            |line: &Line| line.keyword() == "option" && line.words.contains(&EXACT.into());
        let Some(at) = self.all.iter().position(has_option) else { return };
        // The option gets its own line, so that the others can be removed.
        if self.all[at].words.len() > 2 && !self.all[at].is_fixed() {
            self.all[at].words.retain(|word| word != EXACT);
            self.all.insert(at, Line::new(&format!("option {EXACT}"), Role::Ordinary));
        }
        let before_start = self.all.iter().take_while(|line| line.keyword() != "start").count();
        for line in self.all.iter_mut().take(before_start + 1) {
            let is_setup =
                ["cluster", "member", "host", "flags", "start"].contains(&line.keyword());
            if (is_setup || has_option(line)) && line.role != Role::Pinned {
                line.role = Role::Setup;
            }
        }
    }

    /// Whether these lines have all the fixed ones of `other`, word for word.
    pub fn keeps_fixed_lines_of(&self, other: &Lines) -> bool {
        let own = self.all.iter().filter(|line| line.is_fixed());
        own.eq(other.all.iter().filter(|line| line.is_fixed()))
    }

    /// How many lines have the role `Cited`.
    pub fn cited_count(&self) -> usize {
        self.all.iter().filter(|line| line.role == Role::Cited).count()
    }

    /// Whether a line has this keyword.
    pub fn has(&self, keyword: &str) -> bool {
        self.all.iter().any(|line| line.keyword() == keyword)
    }

    /// The lines as text. An `as=` name that no request refers to is left out.
    pub fn text(&self) -> String {
        let referred = self.all.iter().flat_map(Line::revisions);
        let referred = BTreeSet::from_iter(referred.map(|(_, name)| name));
        let text = |line: &Line| {
            let unused =
                line.revision_name().filter(|name| !referred.contains(name) && !line.is_fixed());
            let unused = unused.map(|name| format!("as={name}"));
            let words = line.words.iter().filter(|word| Some(*word) != unused.as_ref());
            let words = Vec::from_iter(words.map(String::as_str));
            words.join(" ") + if line.role == Role::Pinned { " # pin\n" } else { "\n" }
        };
        self.all.iter().map(text).collect()
    }

    /// Parses the lines with a seed; `None` if they are not a valid script.
    pub fn script(&self, seed: u64) -> Option<Script> {
        let text = format!("seed {seed}\n{}", self.text());
        let script = parse("", &text, self.vocabulary).ok()?;
        refuse_idle("", &script, self.vocabulary).is_ok().then(|| script.lenient())
    }

    /// The index of each `at`, `run` and `wait` line, with the time since the line that is executed
    /// before it. The `at` lines of a `run` are listed directly before it, in the order of their
    /// times.
    pub fn gaps(&self) -> Vec<(usize, Duration)> {
        let mut gaps = Vec::new();
        let mut scheduled = Vec::new();
        for (index, line) in self.all.iter().enumerate() {
            let Some(time) = line.time() else { continue };
            match line.words[0].as_str() {
                "at" => scheduled.push((time, index)),
                "wait" => gaps.push((index, time)),
                _ => {
                    scheduled.sort();
                    let mut clock = Duration::ZERO;
                    for (time, index) in scheduled.drain(..).chain([(time, index)]) {
                        gaps.push((index, time.saturating_sub(clock)));
                        clock = time;
                    }
                }
            }
        }
        gaps
    }

    /// Changes the gap before a line, which moves the later lines of its `run`.
    pub fn set_gap(&mut self, changed: usize, new_gap: Duration) {
        let mut clock = Duration::ZERO;
        for (index, gap) in self.gaps() {
            clock += if index == changed { new_gap } else { gap };
            let words = &mut self.all[index].words;
            words[1] = show_duration(clock);
            if words[0] != "at" {
                clock = Duration::ZERO;
            }
        }
    }

    /// A copy in which threads stall only at these source lines. If `places` is empty, the stalls
    /// are unchanged.
    pub fn stalling_at(&self, places: &[String]) -> Lines {
        let sorted = Vec::from_iter(BTreeSet::from_iter(places).into_iter().cloned());
        let mut lines = self.clone();
        if places.is_empty() {
            return lines;
        }
        for words in lines.stalls() {
            words.retain(|word| !word.contains('=') || word.starts_with("longest="));
            words.push(format!("places=\"{}\"", sorted.join(",")));
        }
        lines
    }

    /// A copy in which threads stall for four times as long, so that a race has a wider window.
    pub fn with_longer_stalls(&self) -> Lines {
        self.with_stall_length(|longest| longest * 4)
    }

    /// A copy in which threads stall for a quarter of the time. A line then stalls more often,
    /// because its rest after a stall is shorter too.
    pub fn with_shorter_stalls(&self) -> Lines {
        self.with_stall_length(|longest| (longest / 4).max(Duration::from_millis(1)))
    }

    fn with_stall_length(&self, change: fn(Duration) -> Duration) -> Lines {
        let mut lines = self.clone();
        for word in lines.stalls().flatten() {
            if let Some(longest) = word.strip_prefix("longest=").and_then(duration) {
                *word = format!("longest={}", show_duration(change(longest)));
            }
        }
        lines
    }

    /// A copy whose last `run` takes three times as long.
    pub fn with_longer_run(&self) -> Lines {
        let mut lines = self.clone();
        if let Some(line) =
            lines.all.iter_mut().rfind(|line| line.keyword() == "run" && !line.is_fixed())
            && let Some(length) = line.time()
        {
            line.words[1] = show_duration(length * 3);
        }
        lines
    }

    /// The source lines at which threads stall.
    pub fn places(&self) -> BTreeSet<&str> {
        let stalls = self.all.iter().filter(|line| line.keyword() == "stall");
        let lists =
            stalls.flat_map(|line| &line.words).filter_map(|word| word.strip_prefix("places="));
        lists.flat_map(|list| list.trim_matches('"').split(',')).collect()
    }

    /// A copy whose stalls at source lines apply to the whole functions of those lines.
    pub fn stalling_in_whole_functions(&self) -> Lines {
        let mut lines = self.clone();
        for word in lines.stalls().flatten() {
            let Some(list) = word.strip_prefix("places=") else { continue };
            // No function has a line 0.
            let whole = |place: &str| match place.rsplit_once(':') {
                Some((file, _)) if place.contains('@') => format!("{file}:0"),
                _ => place.to_owned(),
            };
            let places = BTreeSet::from_iter(list.trim_matches('"').split(',').map(whole));
            *word = format!("places=\"{}\"", Vec::from_iter(places).join(","));
        }
        lines
    }

    /// The words of the lines that begin stalls and may be changed. `stall ... never` ends a stall.
    fn stalls(&mut self) -> impl Iterator<Item = &mut Vec<String>> {
        let stalls =
            self.all.iter_mut().filter(|line| line.keyword() == "stall" && !line.is_fixed());
        stalls.map(|line| &mut line.words).filter(|words| words.iter().all(|word| word != "never"))
    }

    /// A copy whose last `check` line is taken from another script.
    pub fn with_checks_of(&self, other: &Lines) -> Lines {
        let mut lines = self.clone();
        if let Some(own) = lines.all.iter_mut().rfind(|line| line.keyword() == "check")
            && let Some(check) = other.all.iter().rfind(|line| line.keyword() == "check")
        {
            own.clone_from(check);
        }
        lines
    }

    /// A copy that repeats everything between the start of its cluster and its checks, so that a
    /// race gets several chances in one run. Each round ends by healing the faults, and by giving
    /// the cluster a moment to recover. There must be at least one line.
    pub fn repeated(&self, rounds: u64) -> Lines {
        let keywords = || self.all.iter().map(Line::keyword);
        // A script without `start` has its first line as its setup.
        let started = keywords().position(|keyword| keyword == "start").unwrap_or_default();
        let setup = keywords()
            .skip(started + 1)
            .take_while(|keyword| ["expect", "workload"].contains(keyword));
        let body_start = started + 1 + setup.count();
        let body_end =
            keywords().skip(body_start).take_while(|keyword| *keyword != "check").count()
                + body_start;
        let line = |text: &str| Line::new(text, Role::Ordinary);
        let mut lines = self.clone();
        lines.all.splice(body_end..body_end, ["heal", "wait 2s", "end"].map(line));
        lines.all.insert(body_start, line(&format!("repeat {rounds}")));
        lines
    }
}

/// A hash that is the same in every run of the program.
pub fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Whether an option has its default value.
fn is_default(name: &str, value: &Value) -> bool {
    let option = OPTIONS.iter().find(|option| option.name == name);
    option.is_some_and(|option| option.kind.read(option.default).as_ref() == Some(value))
}
