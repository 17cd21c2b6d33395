//! Holds environment variables, and expands them as systemd, Compose and Kubernetes do.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::shell::unknown;
use crate::Setting;

/// Variables that refer to each other can grow exponentially, so their expansions are limited.
const EXPANDED_BYTES_MAX: usize = 16 << 20;
/// Linux passes no longer value to a program.
const VALUE_BYTES_MAX: usize = 128 << 10;
/// How deeply the references of Compose may be nested.
const DEPTH_MAX: usize = 20;

/// Variables in the order of their assignments.
#[derive(Clone, Default)]
pub struct Variables {
    /// Every assignment, also one that a later one overrides.
    all: Vec<Setting>,
    /// The positions in `all` of each name's assignments that were not removed.
    positions: BTreeMap<String, Vec<usize>>,
    expanded_bytes: Cell<usize>,
}

impl Variables {
    /// Assigns a variable. Its earlier assignments stay listed.
    pub fn push(&mut self, variable: Setting) {
        self.positions.entry(variable.name.clone()).or_default().push(self.all.len());
        self.all.push(variable);
    }

    /// Assigns a variable, and forgets its earlier assignments.
    pub fn set(&mut self, variable: Setting) {
        self.remove(&variable.name);
        self.push(variable);
    }

    pub fn remove(&mut self, name: &str) {
        self.positions.remove(name);
    }

    /// The last value of a variable.
    pub fn get(&self, name: &str) -> Option<String> {
        let value = &self.all[*self.positions.get(name)?.last()?].value;
        if value.len() > VALUE_BYTES_MAX {
            return Some(unknown("a value that is past the limit of 128KB"));
        }
        self.expanded_bytes.update(|bytes| bytes + value.len());
        Some(match self.expanded_bytes.get() {
            ..=EXPANDED_BYTES_MAX => value.clone(),
            _ => unknown("variables that expand to more than the limit of 16MB"),
        })
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Setting> {
        let is_kept = |(at, variable): &(usize, &Setting)| {
            self.positions.get(&variable.name).is_some_and(|kept| *at >= kept[0])
        };
        self.all.iter().enumerate().filter(is_kept).map(|(_, variable)| variable)
    }
}

impl Extend<Setting> for Variables {
    fn extend<I: IntoIterator<Item = Setting>>(&mut self, variables: I) {
        variables.into_iter().for_each(|variable| self.push(variable));
    }
}

impl FromIterator<Setting> for Variables {
    fn from_iter<I: IntoIterator<Item = Setting>>(variables: I) -> Variables {
        let mut all = Variables::default();
        all.extend(variables);
        all
    }
}

/// The names to which a text refers as `$NAME`, `${NAME}` or `$(NAME)`.
pub fn references(text: &str) -> impl Iterator<Item = &str> {
    text.split('$').skip(1).map(|after| split_name(after.trim_start_matches(['{', '('])).0)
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

/// Replaces `$$` with `$`, and each other `$` with what `reference` makes of the text after it.
/// That function returns the replacement and the rest of the text.
fn replace<'a, E>(
    text: &'a str,
    mut reference: impl FnMut(&'a str) -> Result<(String, &'a str), E>,
) -> Result<String, E> {
    let mut replaced = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        let value;
        (value, rest) = match after.strip_prefix('$') {
            Some(rest) => ("$".to_owned(), rest),
            None => reference(after)?,
        };
        replaced.extend([before, &value]);
    }
    Ok(replaced + rest)
}

/// Expands `${NAME}` within a word of a unit. A name without a value is appended to `unset`. Returns
/// `None` for anything else in braces, on which the releases of systemd differ.
pub fn for_systemd(word: &str, variables: &Variables, unset: &mut Vec<String>) -> Option<String> {
    let expanded = replace(word, |after| {
        let Some(inside) = after.strip_prefix('{') else { return Ok(("$".to_owned(), after)) };
        let (name, rest) = inside.split_once('}').filter(|(name, _)| is_name(name)).ok_or(())?;
        let value = variables.get(name);
        unset.extend(value.is_none().then(|| name.to_owned()));
        Ok::<_, ()>((value.unwrap_or_default(), rest))
    });
    expanded.ok()
}

/// Expands `$(NAME)`. A reference to a name without a value stays as it is.
pub fn for_kubernetes(text: &str, variables: &Variables) -> String {
    let last_closing = text.rfind(')').map_or(text.len(), |at| text.len() - at);
    let Ok(expanded) = replace(text, |after| {
        let inside = after.strip_prefix('(').filter(|_| after.len() >= last_closing);
        Ok::<_, std::convert::Infallible>(match inside.and_then(|it| it.split_once(')')) {
            Some((name, rest)) => (variables.get(name).unwrap_or(format!("$({name})")), rest),
            None => ("$".to_owned(), after),
        })
    });
    expanded
}

/// Expands `$NAME`, `${NAME}`, and the operators `-`, `+` and `?` with or without a colon, as Compose
/// does. A name without a value is appended to `unset`. Fails where Compose does.
pub fn for_compose(
    text: &str,
    lookup: &impl Fn(&str) -> Option<String>,
    unset: &mut Vec<String>,
) -> Result<String, String> {
    replace(text, |after| {
        let (reference, rest) = match after.strip_prefix('{') {
            Some(inside) => {
                split_braces(inside).ok_or("a `${` is not closed, or nested too deeply")?
            }
            None if is_name(split_name(after).0) => split_name(after),
            None => return Ok(("$".to_owned(), after)),
        };
        let (name, operator) = split_name(reference);
        // `${NAME:-default}` treats an empty value as unset, and `${NAME-default}` does not.
        let value = lookup(name).filter(|value| !value.is_empty() || !operator.starts_with(':'));
        let word = operator.strip_prefix(':').unwrap_or(operator).split_at_checked(1);
        let value = match (value, word) {
            _ if !is_name(name) => None,
            (None, Some(("-", word))) | (Some(_), Some(("+", word))) => {
                Some(for_compose(word, lookup, unset)?)
            }
            (None, Some(("+", _))) => Some(String::new()),
            (None, Some(("?", _))) => return Err(format!("{name} is required: set it in `.env`")),
            (Some(value), Some(("-" | "?", _))) => Some(value),
            (value, _) if operator.is_empty() => {
                unset.extend(value.is_none().then(|| name.to_owned()));
                Some(value.unwrap_or_default())
            }
            _ => None,
        };
        Ok((value.ok_or("Compose refuses this `${...}`: write `$$` for a plain `$`")?, rest))
    })
}

/// Splits the text after `${` at the matching `}`.
fn split_braces(text: &str) -> Option<(&str, &str)> {
    let mut depth = 0;
    for (at, brace) in text.match_indices(['{', '}']) {
        match (brace, depth) {
            ("}", 0) => return Some((&text[..at], &text[at + 1..])),
            ("}", _) => depth -= 1,
            (_, DEPTH_MAX) => return None,
            _ => depth += 1,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expands a text as Compose does, with `A=x` and an empty `EMPTY`. Also returns the names that
    /// have no value.
    fn expanded(text: &str) -> Result<(String, Vec<String>), String> {
        let lookup = |name: &str| match name {
            "A" => Some("x".to_owned()),
            _ => (name == "EMPTY").then(String::new),
        };
        let mut unset = Vec::new();
        Ok((for_compose(text, &lookup, &mut unset)?, unset))
    }

    #[test]
    fn a_reference_ends_with_its_name() {
        let names = references("$A a=${B:-b} $(C).c D=$D_OF_HOST");
        assert_eq!(Vec::from_iter(names), ["A", "B", "C", "D_OF_HOST"]);
    }

    #[test]
    fn a_default_may_contain_references() {
        for text in ["${A:-${B}}.", "${B:-${A}}.", "${B-${EMPTY:-$A}}.", "${A}${EMPTY}."] {
            assert_eq!(expanded(text), Ok(("x.".to_owned(), Vec::new())), "{text}");
        }
        assert_eq!(expanded("${B:-${C}}").unwrap().1, ["C"]);
    }

    #[test]
    fn an_alternative_is_used_only_if_the_variable_is_set() {
        for (text, expected) in
            [("${A:+-$A}", "-x"), ("${B+y}", ""), ("${EMPTY+y}", "y"), ("${EMPTY:+y}", "")]
        {
            assert_eq!(expanded(text), Ok((expected.to_owned(), Vec::new())), "{text}");
        }
    }

    #[test]
    fn what_compose_refuses_is_refused() {
        for text in ["${B:?why}", "${EMPTY:?}", "${A", "${A/x/y}", "${}", "${A:}"] {
            assert!(expanded(text).is_err(), "{text}");
        }
    }
}
