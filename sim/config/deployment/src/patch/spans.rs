//! Finds a setting in the text of a file, and writes changes in the same style as the neighbouring
//! settings. Editing the text directly preserves comments and layout, and works for all formats.

use std::ops::Range;

use detsim_settings::key_value;
use regex_lite::{Regex, escape};

use crate::{Setting, Source};

/// A byte range of a file's text, and its replacement.
#[derive(PartialEq)]
pub struct Splice {
    pub file: String,
    pub range: Range<usize>,
    pub new: String,
}

/// The prefixes that may precede a setting that is alone on its line.
const LEADS: [&str; 7] = ["", "-", "export", "-e", "--env", "Environment=", "- {"];

/// The regular expression for the one or two dashes that begin a flag. They must not follow a
/// letter, or `cert-file` would be found within `--peer-cert-file`.
const DASHES: &str = r"\B--?";

/// The offset at which a line begins. Lines count from 1, and 0 also means the first.
pub fn line_start(text: &str, line: usize) -> usize {
    text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum()
}

/// The regular expressions for the ways to write a setting, in the order in which to try them. In
/// each, the first group is the name and the second is the value.
fn notations(setting: &Setting) -> Vec<String> {
    // A key in a section is written without the section's name.
    let name = escape(setting.name.rsplit('.').next().unwrap_or_default());
    // A value is quoted, or is the known value, or is a word without the `,` or `]` of a list, or
    // is empty.
    let value = format!(r#"("[^"]*"|'[^']*'|{}\b|[^\s"']*[^\s"',\]]|)"#, escape(&setting.value));
    let assigned = format!("({name})={value}");
    let keyed = format!(r#"({name})["']?: *{value}"#);
    match setting.source {
        // `--name=true`, or `--name` alone.
        Source::Flag if setting.value == "true" => {
            vec![format!("{DASHES}{assigned}"), format!("{DASHES}({name})()")]
        }
        // `--name=value`, or the value as the next word, on the next line or in the next item.
        Source::Flag => {
            vec![
                format!("{DASHES}{assigned}"),
                format!(r#"{DASHES}({name})["']?,?\s+(?:\\\s+|- )?{value}"#),
            ]
        }
        // An item of Kubernetes' `env`, `NAME=value`, or `NAME: value`.
        Source::Variable => {
            vec![format!(r#"name: *["']?({name})["']?,?\s+value: *{value}\}}?"#), assigned, keyed]
        }
        Source::Key => vec![keyed],
    }
}

/// The byte ranges at which a setting is written in a text.
pub struct Span<'a> {
    file: String,
    text: &'a str,
    source: Source,
    /// The whole setting, including any quotes around it.
    whole: Range<usize>,
    name: Range<usize>,
    /// The value, including its own quotes.
    value: Range<usize>,
}

impl<'a> Span<'a> {
    /// Finds a setting on the line that its place names, in any of the notations of its source.
    pub fn find(text: &'a str, setting: &Setting) -> Option<Span<'a>> {
        let line = line_start(text, setting.place.line)..line_start(text, setting.place.line + 1);
        let found = notations(setting).iter().find_map(|form| {
            let pattern = Regex::new(form).expect("the pattern's variable parts are escaped");
            pattern
                .captures_at(text, line.start)
                .filter(|found| found.get(1).is_some_and(|name| name.start() < line.end))
        })?;
        let [mut whole, name, value] =
            [found.get(0)?, found.get(1)?, found.get(2)?].map(|part| part.range());
        // A quote before the setting closes either after its name or after its value.
        if let Some(quote) =
            text[..whole.start].chars().next_back().filter(|letter| "\"'".contains(*letter))
        {
            if text[name.end..value.start].starts_with(quote) {
                whole.start -= 1;
            } else if text[whole.end..].starts_with(quote) {
                whole = whole.start - 1..whole.end + 1;
            }
        }
        Some(Span {
            file: setting.place.file.clone(),
            text,
            source: setting.source,
            whole,
            name,
            value,
        })
    }

    /// The value as it is written, with its quotes and without any expansion.
    pub fn written(&self) -> &str {
        &self.text[self.value.clone()]
    }

    fn splice(&self, range: Range<usize>, new: String) -> Splice {
        Splice { file: self.file.clone(), range, new }
    }

    /// The text between the setting's name and its value.
    fn gap(&self) -> &str {
        &self.text[self.name.end..self.value.start]
    }

    /// The text before the setting on its line.
    fn lead(&self) -> &str {
        self.text[..self.whole.start].rsplit('\n').next().unwrap_or_default()
    }

    /// The separator at the end of the previous line: ` \`, a comma, or nothing.
    fn continuation(&self) -> &'static str {
        let above = self.text[..self.whole.start - self.lead().len()].trim_end();
        match above.chars().next_back() {
            // A `\` or a comma at the end of a comment is not a separator.
            _ if above.lines().next_back().is_some_and(|line| line.trim().starts_with('#')) => "",
            Some('\\') => " \\",
            Some(',' | '[') => ",",
            _ => "",
        }
    }

    /// Formats a value with the same quoting as this setting's value. Outside etcd's configuration
    /// file, the value is not escaped. `Deployment::patched` checks the result.
    fn spell(&self, flag: &str, value: &str) -> String {
        let is_quoted = self.text[self.value.clone()].starts_with(['"', '\'']);
        match self.source {
            // The value is printed as JSON, which is valid YAML.
            Source::Key => key_value(flag, value).to_string(),
            // In YAML, a value without quotes could turn into a number or a Boolean.
            _ if is_quoted || self.gap().contains(':') || self.gap().ends_with("- ") => {
                format!("\"{value}\"")
            }
            // A Boolean flag that stands alone has no `=` yet.
            _ if self.gap().is_empty() => format!("={value}"),
            _ => value.to_owned(),
        }
    }

    /// The splice that replaces the setting's value.
    pub fn set(&self, flag: &str, value: &str) -> Splice {
        self.splice(self.value.clone(), self.spell(flag, value))
    }

    /// The splice that inserts another setting before this one, in the same notation.
    pub fn add(&self, flag: &str, value: &str) -> Splice {
        let before = &self.text[self.whole.start..self.name.start];
        let after = &self.text[self.value.end..self.whole.end];
        let item = match self.source {
            // `before` is an optional opening quote and the dashes.
            // The same quote closes the flag.
            Source::Flag => format!("{before}{flag}={value}{}", before.trim_end_matches('-')),
            source => format!(
                "{before}{}{}{}{after}",
                source.name_of(flag),
                self.gap(),
                self.spell(flag, value)
            ),
        };
        let separator = match self.lead() {
            lead if LEADS.contains(&lead.trim()) => format!("{}\n{lead}", self.continuation()),
            lead if lead.trim_end().ends_with([',', '[', '{']) => ", ".to_owned(),
            lead if lead.ends_with(" -e ") || lead.ends_with(" --env ") => " -e ".to_owned(),
            _ => " ".to_owned(),
        };
        self.splice(self.whole.start..self.whole.start, item + &separator)
    }

    /// The splice that removes the setting, and its whole line if nothing else needs it.
    pub fn remove(&self) -> Splice {
        let rest = self.text[self.whole.end..].split_inclusive('\n').next().unwrap_or_default();
        let line_begin = self.whole.start - self.lead().len();
        let line_end = self.whole.end + rest.len();
        let begins_line = LEADS.contains(&self.lead().trim());
        let removed = match rest.split(" #").next().unwrap_or_default().trim() {
            // The last line of a continued command takes the previous line's `\` with it.
            "" if begins_line && self.continuation() == " \\" => {
                self.text[..line_begin].trim_end_matches(['\\', ' ', '\r', '\n']).len()
                    ..self.whole.end
            }
            "" | "," if begins_line => line_begin..line_end,
            // The assignments on the continued lines still need an `export` or an `Environment=`.
            "\\" if begins_line && !matches!(self.lead().trim(), "export" | "Environment=") => {
                line_begin..line_end
            }
            // The line must stay, so only the separator after the setting is removed with it.
            _ => self.whole.start..line_end - rest.trim_start_matches([',', ' ']).len(),
        };
        self.splice(removed, String::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Place;

    #[test]
    fn a_flag_is_not_found_within_a_longer_one() {
        let text = "etcd --peer-cert-file=peer.crt --cert-file=server.crt\n";
        let place = Place { line: 1, ..Place::default() };
        let span = Span::find(text, &Setting::flag_at(place, "cert-file", "server.crt")).unwrap();
        assert_eq!(&text[span.whole], "--cert-file=server.crt");
    }

    #[test]
    fn removing_the_first_of_several_assignments_keeps_their_keyword() {
        let setting = Setting::variable(Place { line: 1, ..Place::default() }, "ETCD_A", "1");
        for keyword in ["Environment=", "export "] {
            let mut text = format!("{keyword}ETCD_A=1 \\\n  ETCD_B=2\n");
            let Splice { range, new, .. } = Span::find(&text, &setting).unwrap().remove();
            text.replace_range(range, &new);
            assert_eq!(text, format!("{keyword}\\\n  ETCD_B=2\n"));
        }
    }
}
