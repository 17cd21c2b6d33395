//! Splits a shell script into commands and words without running it. A value that only running the
//! script could reveal is marked as unknown, and the mark survives all further expansions.

use super::variables::{assignment, lookup, split_name};
use crate::Setting;

/// This character encloses the source text of an expansion whose value is not known.
const UNKNOWN: char = '\u{1}';

/// The name of the pseudo-variable that holds the host's address, if that is known.
pub const ADDRESS: &str = "hostname -i";
/// The name of the pseudo-variable that holds the host's fully qualified name.
pub const FULL_NAME: &str = "hostname -f";

/// Marks a text as an unknown value. Spaces become no-break spaces, so that it stays one word.
pub fn unknown(what: &str) -> String {
    format!("{UNKNOWN}{}{UNKNOWN}", what.replace(char::is_whitespace, "\u{a0}"))
}

/// The first unknown part of a word, as the script has written it.
pub fn unknown_in(word: &str) -> Option<&str> {
    word.split(UNKNOWN).nth(1)
}

/// A simple command.
pub struct Command {
    /// The number of lines of the script before this command.
    pub offset: usize,
    pub text: String,
    /// Whether the command is inside a branch, a loop or a function, and so may not run.
    pub is_conditional: bool,
}

/// The length in bytes of the first lexical unit of a text: a quoted string, an expansion, an
/// escape sequence, or a single character.
fn unit_length(text: &str) -> usize {
    let nested = |from: usize, close: char| {
        let mut at = from;
        while at < text.len() && !text[at..].starts_with(close) {
            at += if close == '"' {
                quoted_unit_length(&text[at..])
            } else {
                unit_length(&text[at..])
            };
        }
        text.len().min(at + 1)
    };
    match text.as_bytes() {
        [quote @ (b'\'' | b'`'), ..] => {
            text[1..].find(*quote as char).map_or(text.len(), |at| at + 2)
        }
        [b'"', ..] => nested(1, '"'),
        [b'(', ..] => nested(1, ')'),
        [b'$', b'(', ..] => nested(2, ')'),
        [b'$', b'{', ..] => nested(2, '}'),
        [b'$', b'@' | b'*' | b'#' | b'?' | b'!', ..] => 2,
        [b'$', ..] => 1 + split_name(&text[1..]).0.len(),
        [b'\\', ..] => text.chars().take(2).map(char::len_utf8).sum(),
        _ => text.chars().take(1).map(char::len_utf8).sum(),
    }
}

/// Like `unit_length`, within double quotes, where `'` and `(` are plain characters.
fn quoted_unit_length(text: &str) -> usize {
    if text.starts_with(['\'', '(']) { 1 } else { unit_length(text) }
}

/// The function that finds the end of a lexical unit: `unit_length` or `quoted_unit_length`.
type Lexer = fn(&str) -> usize;

/// Splits a text into its lexical units.
fn units(mut text: &str, lexer: Lexer) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let first;
        (first, text) = text.split_at(lexer(text));
        (!first.is_empty()).then_some(first)
    })
}

/// A script, split after its first command.
struct Split<'a> {
    command: &'a str,
    /// The text between the command and `rest`: an operator such as `&&`, a comment, or the body of
    /// a here-document.
    operator: &'a str,
    rest: &'a str,
}

/// The word that ends a command's here-document, if the command has one. A `<<` within quotes or an
/// expansion, as in `$((8<<30))`, begins none.
fn here_document_delimiter(mut command: &str) -> Option<&str> {
    while !command.is_empty() && !command.starts_with("<<") {
        command = &command[unit_length(command)..];
    }
    let word = command.strip_prefix("<<")?.split_whitespace().next()?;
    // `<<<` begins a here-string, which has no body.
    (!word.starts_with('<')).then(|| word.trim_matches(['-', '"', '\'', '\\']))
}

/// Splits off the first command. The body of a here-document is skipped, up to the line that has
/// only its delimiter.
fn split_command(text: &str) -> Split<'_> {
    let mut at = 0;
    let is_end = |at: usize| {
        let is_comment =
            text[at..].starts_with('#') && (at == 0 || text[..at].ends_with(char::is_whitespace));
        // The `&` in `2>&1` belongs to the redirection.
        is_comment || (text[at..].starts_with(['\n', ';', '&', '|']) && !text[..at].ends_with('>'))
    };
    while at < text.len() && !is_end(at) {
        at += unit_length(&text[at..]);
    }
    let (command, rest) = text.split_at(at);
    let length = match here_document_delimiter(command) {
        Some(delimiter) => {
            let body = rest.split_inclusive('\n').take_while(|line| line.trim() != delimiter);
            Some(body.map(str::len).sum())
        }
        None if rest.starts_with('#') => rest.find('\n'),
        None => rest.find(|letter| !"\n;&| \t".contains(letter)),
    };
    let (operator, rest) = rest.split_at(length.unwrap_or(rest.len()));
    Split { command, operator: operator.trim(), rest }
}

/// Strips the keywords, such as `if` and `then`, and the heads of functions that precede a command.
/// Updates `depth`, which counts the open branches, loops and functions.
fn strip_keywords<'a>(mut text: &'a str, depth: &mut usize) -> &'a str {
    loop {
        text = text.trim_start_matches(|letter: char| letter.is_whitespace() || letter == '\\');
        let first = text.split_whitespace().next().unwrap_or_default();
        if let Some((head, body)) = text.split_once('{')
            && (first == "function" || head.trim_end().ends_with("()"))
        {
            *depth += 1;
            text = body;
            continue;
        }
        match first {
            "if" | "for" | "while" | "until" | "case" | "{" => *depth += 1,
            "fi" | "done" | "esac" | "}" => *depth = depth.saturating_sub(1),
            // `$` is the prompt before a command that was copied from a terminal.
            "then" | "else" | "elif" | "do" | "!" | "$" => {}
            // This is a pattern of `case`.
            _ if first.ends_with(')') && !first.contains('(') => {}
            _ => return text,
        }
        text = &text[first.len()..];
    }
}

/// Splits a script into simple commands without their keywords.
pub fn commands(script: &str) -> Vec<Command> {
    let mut all = Vec::new();
    let mut unread = script;
    let mut depth = 0;
    let mut is_guarded = false;
    while !unread.is_empty() {
        let offset = script[..script.len() - unread.len()].matches('\n').count();
        let Split { command, operator, rest } = split_command(unread);
        let text = strip_keywords(command, &mut depth);
        let is_conditional = depth > 0 || is_guarded;
        all.push(Command { offset, text: text.to_owned(), is_conditional });
        // Any command but a test is assumed to succeed, so `cd /data && etcd` always starts etcd.
        let is_test = text.starts_with('[') || text.starts_with("test ");
        is_guarded = operator == "||" || (operator == "&&" && (is_test || is_guarded));
        unread = rest;
    }
    all
}

/// Expands a simple command and splits it into words. The first redirection is dropped, and so is
/// everything after it.
pub fn words(command: &str, variables: &[Setting]) -> Vec<String> {
    let mut words = Vec::new();
    // `None` is a word that has not begun. It differs from the empty word that `""` yields.
    let mut current: Option<String> = None;
    // The descriptor of a redirection must not become a word. This also affects quoted text.
    let command = command.replace(" 2>", " >").replace(" 1>", " >");
    for unit in units(&command, unit_length).take_while(|unit| !["<", ">"].contains(unit)) {
        // A shell does not split the value of an assignment into words.
        let is_assigned = current.is_some()
            && words
                .iter()
                .chain(&current)
                .all(|word| assignment(word).is_some() || word == "export");
        let is_quoted = unit.starts_with(['"', '\'']);
        // Quoted and escaped text is not split at spaces, and neither is an expansion within an
        // assignment. A unit of one byte is no expansion, and may be the space after the value.
        let is_whole = is_quoted || unit.starts_with('\\') || (is_assigned && unit.len() > 1);
        let value = expand(unit, variables);
        let parts = value.split(|letter: char| !is_whole && letter.is_ascii_whitespace());
        for (index, part) in parts.enumerate() {
            if index > 0 {
                words.extend(current.take());
            }
            if is_quoted || !part.is_empty() {
                current.get_or_insert_default().push_str(part);
            }
        }
    }
    words.extend(current);
    words
}

/// A variable's value, or an unknown one if it is longer than Linux passes to a program. Variables
/// that refer to each other can otherwise grow exponentially.
pub fn bounded(value: String) -> String {
    const BYTES_MAX: usize = 128 << 10;
    if value.len() > BYTES_MAX { unknown("a value that is past the limit of 128KB") } else { value }
}

/// Expands one lexical unit, and removes its quotes.
fn expand(unit: &str, variables: &[Setting]) -> String {
    let inside = |open: usize| unit.get(open..unit.len() - 1).unwrap_or_default();
    let value = match unit.as_bytes() {
        [b'\'' | b'('] => Some(unit.to_owned()),
        [b'\\', b'\n'] => Some(String::new()),
        [b'\\', ..] => Some(unit[1..].to_owned()),
        [b'\'', ..] => Some(inside(1).to_owned()),
        [b'"', ..] => Some(expand_all(inside(1), quoted_unit_length, variables)),
        [b'`', ..] => known_output(inside(1), variables),
        [b'$', b'(', ..] => known_output(inside(2), variables),
        [b'$', b'{', ..] => parameter(inside(2), variables),
        [b'$', _, ..] => parameter(&unit[1..], variables),
        [b'(', ..] => None,
        _ => Some(unit.to_owned()),
    };
    // Keep only the name of an unknown command, because its arguments may be secret.
    value.unwrap_or_else(|| {
        unknown(&unit.split_once(' ').map_or(unit.to_owned(), |(first, _)| format!("{first} ...")))
    })
}

fn expand_all(text: &str, lexer: Lexer, variables: &[Setting]) -> String {
    units(text, lexer).map(|unit| expand(unit, variables)).collect()
}

/// The output of a command substitution, for the few commands whose output is known.
fn known_output(command: &str, variables: &[Setting]) -> Option<String> {
    match command.trim() {
        "hostname" | "hostname -s" => lookup(variables, "HOSTNAME"),
        known @ (ADDRESS | FULL_NAME) => lookup(variables, known),
        "pwd" => Some(".".to_owned()),
        _ => None,
    }
}

/// Expands the inside of `${...}`, or returns `None` if the result is not known. Source:
/// POSIX.1-2017, Shell Command Language, section 2.6.2.
///
/// The supported operators are `-`, `=`, `?` and `+`, each with or without a colon, and `##*` with
/// one separator. `=` does not assign. For these operators, a variable that no file sets is unset.
fn parameter(text: &str, variables: &[Setting]) -> Option<String> {
    let (name, rest) = split_name(text);
    let value = lookup(variables, name).or_else(|| (name == "PWD").then(|| ".".to_owned()));
    // With a colon, an empty value counts as unset.
    let value = value.filter(|value| !value.is_empty() || !rest.starts_with(':'));
    let rest = rest.trim_start_matches(':');
    if value.as_deref().and_then(unknown_in).is_some() || rest.is_empty() || rest.starts_with('?') {
        value
    } else if let Some(default) = rest.strip_prefix(['-', '=']) {
        value.or_else(|| Some(expand_all(default, unit_length, variables)))
    } else if let Some(other) = rest.strip_prefix('+') {
        Some(value.map(|_| expand_all(other, unit_length, variables)).unwrap_or_default())
    } else {
        let separator = rest.strip_prefix("##*").filter(|separator| separator.len() == 1)?;
        value?.rsplit(separator).next().map(str::to_owned)
    }
}
