//! Parses the comma-separated lists that describe a load or a disk, such as
//! `1000/s,reads=10%,size=4KB`. The settings have the same names and values as in scenarios.

use std::ops::RangeInclusive;
use std::path::Path;

use crate::engine::Usage;
use detsim::language::value::{Settings, Value, ValueType};

/// A setting's name and type, with the values that are allowed if it is a number.
pub type Legal = (&'static str, ValueType, RangeInclusive<u64>);

/// The range of a setting that needs no limits.
pub const ANY: RangeInclusive<u64> = 0..=u64::MAX;

/// Parses the words of a list. Returns the only word that is not a setting, such as `1000/s`, and
/// the settings in reverse order. A lookup finds the first match, so a later setting overrides an
/// earlier one. The path of an existing file is not a setting, even if it contains `=`.
///
/// # Errors
///
/// If a setting is not among the `legal` ones or has a wrong value, or if several words are not
/// settings. The error names the `option`.
pub fn read<'a>(
    option: &str,
    words: &'a [String],
    legal: &[Legal],
) -> Result<(Option<&'a str>, Settings), Usage> {
    let mut plain = None;
    let mut settings = Settings::default();
    for word in words.iter().rev() {
        let (name, text) = word.split_once('=').unwrap_or((word, ""));
        let wrong = |expected| Usage(format!("{option}: expected {expected}, found `{word}`"));
        let Some((_, kind, range)) = legal.iter().find(|(known, ..)| *known == name) else {
            if word.contains('=') && !Path::new(word).is_file() {
                let names = Vec::from_iter(legal.iter().map(|(name, ..)| *name));
                return Err(wrong(format!("one of the settings {}", names.join(", "))));
            }
            if let Some(later) = plain.replace(word.as_str()) {
                return Err(wrong(format!("only settings besides `{later}`")));
            }
            continue;
        };
        let is_switch = *kind == ValueType::Switch && name == word;
        let value = if is_switch { Some(Value::Switch) } else { kind.read(text) };
        let value = value.ok_or_else(|| wrong(format!("`{name}` with {}", kind.describe())))?;
        let setting = Settings::of([(name, value)]);
        match setting.number(name) {
            Some(number) if number < *range.start() => {
                return Err(wrong(format!("at least {}", range.start())));
            }
            Some(number) if number > *range.end() => {
                return Err(wrong(format!("at most {}", range.end())));
            }
            _ => settings.0.extend(setting.0),
        }
    }
    Ok((plain, settings))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(list: &str) -> Result<String, String> {
        let legal = [("keys", ValueType::Count, 1..=9), ("sorted", ValueType::Switch, ANY)];
        let words = Vec::from_iter(list.split(',').map(str::to_owned));
        let (plain, settings) = read("--load", &words, &legal).map_err(|Usage(why)| why)?;
        Ok(format!("{plain:?} {:?} {}", settings.number("keys"), settings.has("sorted")))
    }

    #[test]
    fn a_later_setting_overrides_an_earlier_one() {
        assert_eq!(check("keys=1,sorted,b,keys=2").unwrap(), r#"Some("b") Some(2) true"#);
    }

    #[test]
    fn a_second_word_that_is_no_setting_is_refused() {
        let error = check("keys:1,500/s").unwrap_err();
        assert_eq!(error, "--load: expected only settings besides `500/s`, found `keys:1`");
    }

    #[test]
    fn a_wrong_setting_is_quoted() {
        for wrong in ["keys=0", "keys=10", "keys=x", "keys", "sorted=1", "key=1"] {
            let error = check(wrong).unwrap_err();
            assert!(error.starts_with("--load: ") && error.ends_with(&format!("`{wrong}`")));
        }
    }
}
