//! Reads files of variables, and expands variables as systemd, Compose and Kubernetes do.

use crate::files::Text;
use crate::{Setting, Unreadable};

/// The value of the last variable with this name.
pub fn lookup(variables: &[Setting], name: &str) -> Option<String> {
    variables.iter().rfind(|variable| variable.name == name).map(|variable| variable.value.clone())
}

/// Whether `text` refers to the variable as `$NAME`, `${NAME}` or `$(NAME)`.
pub fn is_referenced(name: &str, text: &str) -> bool {
    text.split('$').skip(1).any(|after| split_name(after.trim_start_matches(['{', '('])).0 == name)
}

/// Splits `NAME=value`, if it begins with a valid name.
pub fn assignment(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(name, _)| is_name(name))
}

/// Whether a text is a valid name of a variable.
pub fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| !first.is_ascii_digit()) && text.chars().all(is_name_char)
}

fn is_name_char(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// Splits a text after the variable name with which it begins. The name may be empty.
pub fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.find(|letter| !is_name_char(letter)).unwrap_or(text.len()))
}

/// The variables in a file, by the rules of `EnvironmentFile=` in systemd.exec(5). Unlike in a
/// shell, a value may have spaces and `#` without quotes, and `$` has no meaning. Fails if a
/// value is still open at the end of the file.
///
/// In a value without quotes, `\\` is the only escape. systemd would drop any other backslash, but
/// this function also reads the files of Compose, which keeps it.
pub fn of_file(text: &Text) -> Result<Vec<Setting>, Unreadable> {
    let mut variables = Vec::new();
    let mut lines = text.numbered_lines();
    while let Some((number, line)) = lines.next() {
        let Some((name, value)) = line.split_once('=') else { continue };
        let name = name.trim();
        let mut value = value.trim().to_owned();
        // This skips comments, and also `export NAME`, which systemd ignores.
        if !is_name(name) {
            continue;
        }
        let is_quoted = value.starts_with(['"', '\'']);
        while is_continued(&value) || (is_quoted && shlex::split(&value).is_none()) {
            let Some((_, next)) = lines.next() else {
                return text.at(number).refuse(format!(
                    "the value of {name} does not end: close its quote, or remove the final `\\`"
                ));
            };
            // A backslash joins two lines, and an open quote keeps the line break.
            if is_continued(&value) {
                value.pop();
            } else {
                value.push('\n');
            }
            value += next;
        }
        if is_quoted && let Some(words) = shlex::split(&value) {
            value = words.concat();
        } else {
            value = value.replace(r"\\", r"\");
        }
        variables.push(Setting::variable(text.at(number), name, &value));
    }
    Ok(variables)
}

/// Whether a line ends with a backslash that is not escaped by another one.
fn is_continued(line: &str) -> bool {
    line.trim_end_matches(r"\\").ends_with('\\')
}

/// The syntax of references to variables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// `${NAME}`. Operators are read as for `Shell`, although systemd has none.
    Systemd,
    /// The syntax of Compose: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:+alternative}` and
    /// `${NAME:?error}`, where the colon is optional. References may be nested. The operator `?`
    /// does not fail: a name without a value is reported like any other.
    Shell,
    /// `$(NAME)`.
    Kubernetes,
}

/// Expands references to variables, and replaces `$$` with `$`. Appends the names that have no
/// value to `unset`. Such a reference becomes empty, except that Kubernetes keeps it as written.
pub fn expand(
    text: &str,
    syntax: Syntax,
    variables: &[Setting],
    unset: &mut Vec<String>,
) -> String {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        expanded += before;
        let Some((reference, after)) = split_reference(after, syntax) else {
            expanded.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
            continue;
        };
        let (name, operator) =
            if syntax == Syntax::Kubernetes { (reference, "") } else { split_name(reference) };
        // `${NAME:-default}` treats an empty value as unset, and `${NAME-default}` does not.
        let value =
            lookup(variables, name).filter(|value| !value.is_empty() || !operator.starts_with(':'));
        let value = match (value, operator.trim_start_matches(':').split_at_checked(1)) {
            (None, Some(("-", word))) | (Some(_), Some(("+", word))) => {
                Some(expand(word, syntax, variables, unset))
            }
            (None, Some(("+", _))) => Some(String::new()),
            (value, _) => value,
        };
        if let Some(value) = value {
            expanded += &value;
        } else {
            unset.push(name.to_owned());
            if syntax == Syntax::Kubernetes {
                expanded += &format!("$({reference})");
            }
        }
        rest = after;
    }
    expanded + rest
}

/// Splits the text after a `$` into the reference, without its brackets, and the rest. Returns
/// `None` if no complete reference begins there.
fn split_reference(text: &str, syntax: Syntax) -> Option<(&str, &str)> {
    match syntax {
        Syntax::Kubernetes => text.strip_prefix('(')?.split_once(')'),
        Syntax::Shell if text.starts_with(is_name_char) => Some(split_name(text)),
        _ => {
            let text = text.strip_prefix('{')?;
            // The reference ends at the first `}` before which all nested references are closed.
            text.match_indices('}')
                .map(|(at, _)| (&text[..at], &text[at + 1..]))
                .find(|(inside, _)| inside.matches("${").count() == inside.matches('}').count())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Place;

    /// Expands a text as Compose does, with `A=x` and an empty `EMPTY`. Also returns the names that
    /// have no value.
    fn expanded(text: &str) -> (String, Vec<String>) {
        let variables = [("A", "x"), ("EMPTY", "")]
            .map(|(name, value)| Setting::variable(Place::default(), name, value));
        let mut unset = Vec::new();
        (expand(text, Syntax::Shell, &variables, &mut unset), unset)
    }

    #[test]
    fn a_reference_to_a_longer_name_does_not_count() {
        for text in ["$NAME", "a=${NAME:-b}", "$(NAME).c"] {
            assert!(is_referenced("NAME", text), "{text}");
        }
        assert!(!is_referenced("NAME", "NAME=$NAME_OF_HOST"));
    }

    #[test]
    fn a_default_may_contain_references() {
        for text in ["${A:-${B}}.", "${B:-${A}}.", "${B-${EMPTY:-$A}}.", "${A}${EMPTY}."] {
            assert_eq!(expanded(text), ("x.".to_owned(), Vec::new()), "{text}");
        }
        assert_eq!(expanded("${B:-${C}}").1, ["C"]);
    }

    #[test]
    fn an_alternative_is_used_only_if_the_variable_is_set() {
        for (text, expected) in
            [("${A:+-$A}", "-x"), ("${B+y}", ""), ("${EMPTY+y}", "y"), ("${EMPTY:+y}", "")]
        {
            assert_eq!(expanded(text), (expected.to_owned(), Vec::new()), "{text}");
        }
    }

    #[test]
    fn an_escaped_backslash_does_not_continue_a_line() {
        for (first_line, expected) in
            [(r"A=a\\", &[r"a\", "b"][..]), (r"A=a\", &["aB=b"][..]), (r"A=a\\\", &[r"a\B=b"][..])]
        {
            let text = Text { text: format!("{first_line}\nB=b\n"), ..Text::default() };
            let values = of_file(&text).unwrap().into_iter().map(|variable| variable.value);
            assert_eq!(Vec::from_iter(values), expected, "{first_line}");
        }
    }
}
