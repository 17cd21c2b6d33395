//! Splits a shell script into commands and words without running it. A value that only running the
//! script could reveal is marked as unknown, and the mark survives all further expansions.

use super::variables::{Variables, assignment, split_name};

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
    /// Whether the command runs in the background or in a pipeline.
    pub is_concurrent: bool,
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
        // The `&` in `2>&1` and in `&>` belongs to the redirection.
        let redirects = text[..at].ends_with(">") && text[at..].starts_with('&')
            || text[at..].starts_with("&>");
        is_comment || (text[at..].starts_with(['\n', ';', '&', '|']) && !redirects)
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

/// Splits a script into simple commands without their keywords. One that `is_too_deep` has none.
pub fn commands(script: &str) -> Vec<Command> {
    let mut all = Vec::new();
    let mut unread = if is_too_deep(script) { "" } else { script };
    let mut depth = 0;
    let mut is_guarded = false;
    let mut offset = 0;
    while !unread.is_empty() {
        let Split { command, operator, rest } = split_command(unread);
        let text = strip_keywords(command, &mut depth);
        let is_conditional = depth > 0 || is_guarded;
        let is_concurrent = ["&", "|", "|&"].contains(&operator);
        all.push(Command { offset, text: text.to_owned(), is_conditional, is_concurrent });
        offset += unread[..unread.len() - rest.len()].matches('\n').count();
        // Any command but a test is assumed to succeed, so `cd /data && etcd` always starts etcd.
        let is_test = text.starts_with('[') || text.starts_with("test ");
        is_guarded = operator == "||" || (operator == "&&" && (is_test || is_guarded));
        unread = rest;
    }
    all
}

/// Expands a simple command and splits it into words, without its redirections.
pub fn words(command: &str, variables: &Variables) -> Vec<String> {
    words_and_files(command, variables).0
}

/// Like [`words`]. It also returns the files that the command's redirections name.
pub fn words_and_files(command: &str, variables: &Variables) -> (Vec<String>, Vec<String>) {
    let (mut words, mut files) = (Vec::new(), Vec::new());
    // `None` is a word that has not begun. It differs from the empty word that `""` yields.
    let mut current: Option<String> = None;
    let mut is_file = false;
    // Whether all finished words are assignments. A shell does not split their values into words.
    let mut only_assigns = true;
    let is_assignment = |word: &String| assignment(word).is_some() || word == "export";
    for unit in units(command, unit_length).chain([" "]) {
        if ["<", ">"].contains(&unit) {
            // A number or `&` just before the operator is the descriptor.
            let is_descriptor = |word: &String| word == "&" || word.parse::<u8>().is_ok();
            words.extend(current.take().filter(|word| !is_descriptor(word)));
            is_file = true;
            continue;
        }
        let is_assigned = only_assigns && current.as_ref().is_some_and(is_assignment);
        let is_quoted = unit.starts_with(['"', '\'']);
        // Quoted and escaped text is not split at spaces, and neither is an expansion within an
        // assignment. A unit of one byte is no expansion, and may be the space after the value.
        let is_whole = is_quoted || unit.starts_with('\\') || (is_assigned && unit.len() > 1);
        let is_home =
            unit == "~" && current.as_ref().is_none_or(|word| is_assigned && word.ends_with('='));
        let value = if is_home { unknown(unit) } else { expand(unit, variables) };
        let parts = value.split(|letter: char| !is_whole && letter.is_ascii_whitespace());
        for (index, part) in parts.enumerate() {
            if let Some(word) = current.take_if(|_| index > 0) {
                only_assigns &= is_file || is_assignment(&word);
                if std::mem::take(&mut is_file) { &mut files } else { &mut words }.push(word);
            }
            if is_quoted || !part.is_empty() {
                current.get_or_insert_default().push_str(part);
            }
        }
    }
    // `>&2` names a descriptor.
    files.retain(|file: &String| !file.starts_with('&'));
    (words, files)
}

/// Whether a script nests its brackets so deeply that splitting it could overflow the stack.
fn is_too_deep(script: &str) -> bool {
    const DEPTH_MAX: usize = 200;
    let mut depth = 0usize;
    script.chars().any(|letter| {
        match letter {
            '(' | '{' => depth += 1,
            ')' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth > DEPTH_MAX
    })
}

/// Expands one lexical unit, and removes its quotes.
fn expand(unit: &str, variables: &Variables) -> String {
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

fn expand_all(text: &str, lexer: Lexer, variables: &Variables) -> String {
    // Within double quotes, a backslash escapes only a few characters.
    let is_literal =
        |unit: &str| unit.strip_prefix('\\').is_some_and(|it| !"$`\"\\\n".contains(it));
    units(text, lexer)
        .map(|unit| if is_literal(unit) { unit.to_owned() } else { expand(unit, variables) })
        .collect()
}

/// The output of a command substitution, for the few commands whose output is known.
fn known_output(command: &str, variables: &Variables) -> Option<String> {
    match command.trim() {
        "hostname" | "hostname -s" => variables.get("HOSTNAME"),
        known @ (ADDRESS | FULL_NAME) => variables.get(known),
        "pwd" => Some(".".to_owned()),
        _ => None,
    }
}

/// Expands the inside of `${...}`, or returns `None` if the result is not known. Source:
/// POSIX.1-2017, Shell Command Language, section 2.6.2.
///
/// The supported operators are `-`, `=`, `?` and `+`, each with or without a colon, and `##*` with
/// one separator. `=` does not assign. For these operators, a variable that no file sets is unset.
fn parameter(text: &str, variables: &Variables) -> Option<String> {
    let (name, rest) = split_name(text);
    let value = variables.get(name).or_else(|| (name == "PWD").then(|| ".".to_owned()));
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
