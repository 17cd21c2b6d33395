//! Every error variant must be constructed somewhere. An unused one suggests a check that does not
//! exist.
//!
//! The rule applies to enums that derive `Error`. A variant counts as used if it appears in code as
//! `Enum::Variant` or `Self::Variant`, or has `#[from]`. A pattern counts too, so the rule misses a
//! variant that is only matched. The rule relies on rustfmt's layout, in which each variant begins
//! a line that is indented by four spaces.

use super::code::has_word;
use super::{Findings, Tree};

/// Reports unused variants.
pub fn check(tree: &Tree, findings: &mut Findings) {
    for (path, source) in tree.ending(".rs") {
        let mut derives_error = false;
        let mut error_enum = None;
        for (number, line) in (1..).zip(source.code.lines()) {
            if line.starts_with("#[derive(") {
                derives_error = has_word(line, "Error");
            } else if let Some((_, rest)) = line.split_once("enum ") {
                error_enum = derives_error.then(|| first_name(rest));
            } else if line == "}" {
                derives_error = false;
                error_enum = None;
            } else if let Some(name) = error_enum
                && let Some(variant) = line.strip_prefix("    ").map(first_name)
                && !variant.is_empty()
                && !line.contains("#[from]")
                && !has_word(&source.code, &format!("Self::{variant}"))
            {
                let full = format!("{name}::{variant}");
                if !tree.ending(".rs").any(|(_, other)| has_word(&other.code, &full)) {
                    let message = format!("`{full}` is never constructed: remove it");
                    findings.add(path, number, "error-variant", message);
                }
            }
        }
    }
}

/// The identifier at the start of a text, which is empty if there is none.
fn first_name(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default()
}
