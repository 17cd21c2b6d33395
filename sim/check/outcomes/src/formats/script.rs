//! Upgrades the text of a plan. Each line keeps its number, so errors point into the stored file.

use detsim_record::{Build, Caveat};

use super::{FORMAT_WITH_END, has_former_names, names};

/// Begins the comment that names the build which wrote a plan.
pub const RECORDER: &str = "Recorded by ";
/// The last line of a plan.
pub const END: &str = "# End of file.";
/// Begins a [`caveat_comment`].
pub const INHERITED: &str = "Inherited from an older plan: ";
const LENIENT: &str = "option lenient";
const MAY_BE_TRUNCATED: &str = "may-be-truncated";
const IDLE_CHECKER: &str = "idle-checker=";

/// The text of a scenario's or a plan's file, in the current format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredScript {
    /// The text to parse.
    pub text: String,
    /// The build of detsim that wrote the file, if its header names one.
    pub recorded_by: Option<Build>,
    /// What the stored text meant beyond `text`.
    pub caveat: Option<Caveat>,
}

impl StoredScript {
    /// Reads the text of a file.
    ///
    /// # Errors
    ///
    /// If its header names a malformed build or a newer format, or if it is a truncated plan.
    pub fn read(stored: &str) -> Result<StoredScript, String> {
        let comments = stored.lines().filter_map(|line| line.strip_prefix('#')).map(str::trim);
        let recorded_by: Option<Build> =
            comments.clone().find_map(build_in).map(str::parse).transpose()?;
        let mut caveat = comments.clone().find_map(caveat_in);
        if let Some(recorder) = &recorded_by {
            require_complete(stored, recorder)?;
            let checkers = arguments(stored, "check");
            if recorder.format < FORMAT_WITH_END && checkers.is_empty() {
                caveat = Some(Caveat::MayBeTruncated);
            } else if has_former_names(Some(recorder)) {
                caveat = idle_checker(stored, &checkers)
                    .map(|name| Caveat::IdleChecker(name.to_owned()));
            }
        }
        Ok(StoredScript { text: upgrade(stored, recorded_by.as_ref()), recorded_by, caveat })
    }
}

/// The comment, without its `#`, with which a new plan keeps the caveat of the plan that it repeats.
pub fn caveat_comment(caveat: &Caveat) -> String {
    match caveat {
        Caveat::MayBeTruncated => format!("{INHERITED}{MAY_BE_TRUNCATED}"),
        Caveat::IdleChecker(name) => format!("{INHERITED}{IDLE_CHECKER}{name}"),
    }
}

/// Reads a [`caveat_comment`].
fn caveat_in(comment: &str) -> Option<Caveat> {
    match comment.strip_prefix(INHERITED)? {
        MAY_BE_TRUNCATED => Some(Caveat::MayBeTruncated),
        other => Some(Caveat::IdleChecker(other.strip_prefix(IDLE_CHECKER)?.to_owned())),
    }
}

/// The build of detsim that a comment names. A user's own comment may also begin with "Recorded
/// by", so the rest must look like a build.
pub fn build_in(comment: &str) -> Option<&str> {
    comment.strip_prefix(RECORDER).filter(|rest| rest.starts_with("detsim ") && rest.contains('='))
}

/// Fails if a plan that `recorder` wrote has been truncated. A plan's `check` lines come last, so a
/// truncated plan would check nothing and pass.
fn require_complete(plan: &str, recorder: &Build) -> Result<(), String> {
    if recorder.format >= FORMAT_WITH_END {
        if !plan.lines().any(|line| line.trim() == END) {
            return Err(format!(
                "the file is truncated: it lacks the line `{END}`, with which detsim ends every \
                 plan. Get a complete copy. If you have shortened it on purpose, add that line"
            ));
        }
    } else if !plan.ends_with('\n') {
        return Err(
            "the file is truncated: it ends in the middle of a line. Get a complete copy. If you \
             have edited it, end it with a line break"
                .to_owned(),
        );
    }
    Ok(())
}

/// A former checker among `checkers` whose workload the plan lacks.
pub(super) fn idle_checker(plan: &str, checkers: &[String]) -> Option<&'static str> {
    let workloads = arguments(plan, "workload");
    let has = |names: &[String], name: &str| names.iter().any(|other| other == name);
    let mut all = names::WORKLOADS.into_iter();
    let idle = all.find(|(checker, kind)| has(checkers, checker) && !has(&workloads, kind));
    idle.map(|(checker, _)| checker)
}

/// The words that follow the keyword, in all its statements.
fn arguments(script: &str, keyword: &str) -> Vec<String> {
    let lines = statements(script).filter(|words| words.first() == Some(&keyword));
    lines.flat_map(|words| words.into_iter().skip(1)).map(str::to_owned).collect()
}

/// Returns today's text for a script that `recorder` wrote.
pub(super) fn upgrade(stored: &str, recorder: Option<&Build>) -> String {
    if recorder.is_none() {
        // 0.2.0 also wrote scenarios without a header, and the reference of 0.3.0 calls their `cut`
        // valid.
        return stored.split_inclusive('\n').map(without_cut).collect();
    }
    if !has_former_names(recorder) {
        return stored.to_owned();
    }
    let tolerated = Vec::from_iter(statements(stored).filter_map(|words| match words[..] {
        ["expect" | "allow", "finding", name] => Some(name.to_owned()),
        _ => None,
    }));
    let upgrade_line = |line: &str| {
        let old = statement(line);
        let new = match Vec::from_iter(old.split_whitespace())[..] {
            ["expect", "finding", name] => {
                format!("expect finding {}", names::expected(name, &tolerated))
            }
            ["allow", "finding", name] => format!("allow finding {}", names::allowed(name)),
            ["check", ref checkers @ ..] => {
                format!("check {}", names::checkers(checkers.iter().copied()).join(" "))
            }
            ["worlds", "loop"] => "needs virtual-time".to_owned(),
            ["worlds", "process"] => "needs real-processes".to_owned(),
            // The option `database=` had no effect.
            ["option", only] if only.starts_with("database=") => String::new(),
            ["option", ..] => {
                let kept = old.split(' ').filter(|word| !word.starts_with("database="));
                Vec::from_iter(kept).join(" ")
            }
            _ => return with_quoted_quotes(&without_cut(line)),
        };
        line.replacen(old, &new, 1)
    };
    let mut text: String = stored.split_inclusive('\n').map(upgrade_line).collect();
    if !text.lines().any(|line| line == LENIENT) {
        let line_break = if text.ends_with('\n') { "" } else { "\n" };
        text += &format!("{line_break}{LENIENT}\n");
    }
    text
}

/// Puts double quotes around each word or value that begins with an ASCII quote of another kind.
/// The printer has always quoted other characters, and words with `"`, `;` or a backslash.
fn with_quoted_quotes(line: &str) -> String {
    let mut upgraded = String::new();
    let mut rest = line;
    while let Some(first) = rest.chars().next() {
        let is_word_start = upgraded.is_empty() || upgraded.ends_with(' ');
        let word = upgraded.rsplit(' ').next().unwrap_or_default();
        let is_value_start = word.find('=').is_some_and(|at| at + 1 == word.len());
        let (part, is_bare) = match first {
            '#' if is_word_start => (rest, false),
            '"' => (&rest[..end_of_string(rest)], false),
            '\'' | '`' if is_word_start || is_value_start => {
                (rest.split([' ', ';', '\r', '\n']).next().unwrap_or(rest), true)
            }
            _ => (&rest[..first.len_utf8()], false),
        };
        let quote = if is_bare { "\"" } else { "" };
        upgraded.extend([quote, part, quote]);
        rest = &rest[part.len()..];
    }
    upgraded
}

/// The length of the quoted string with which a text begins.
fn end_of_string(text: &str) -> usize {
    let mut letters = text.char_indices().skip(1);
    while let Some((at, letter)) = letters.next() {
        match letter {
            '"' => return at + 1,
            '\\' => _ = letters.next(),
            _ => {}
        }
    }
    text.len()
}

/// Replaces the keyword `cut` in a line. A host, a key or a value may have that name too.
fn without_cut(line: &str) -> String {
    let mut rest = line.trim_start();
    // A statement may follow the marks of random choices, and `at` with its time.
    let mut is_time = false;
    while let Some((word, after)) = rest.split_once(char::is_whitespace) {
        let is_count = word.starts_with(|first: char| first.is_ascii_digit());
        if !(is_time || is_count || ["?", "either", "or", "and", "at"].contains(&word)) {
            break;
        }
        is_time = word == "at";
        rest = after.trim_start();
    }
    let marks = &line[..line.len() - rest.len()];
    match rest.split_whitespace().next() {
        Some("cut") => format!("{marks}{}", rest.replacen("cut", "partition", 1)),
        Some(word) if word.starts_with('{') => {
            let choices = rest.replace("{cut ", "{partition ").replace("|cut ", "|partition ");
            format!("{marks}{choices}")
        }
        _ => line.to_owned(),
    }
}

/// A line without its indentation and its comment.
fn statement(line: &str) -> &str {
    line.split_once(" #").map_or(line, |(statement, _)| statement).trim()
}

/// The words of each line.
fn statements(script: &str) -> impl Iterator<Item = Vec<&str>> {
    script.lines().map(|line| statement(line).split_whitespace().collect())
}
