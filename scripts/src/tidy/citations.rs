//! Rules about citations: every document, section and bug number that a text file names exists.
//!
//! A citation is a document's file name. It may be followed by `#anchor`, or by words such as
//! `sections 2 and 3.1`, which may continue on the next line of a comment.

use super::documents::{anchor, headings};
use super::text::SELF;
use super::{Findings, Tree};

/// The list of bugs, which has a row for each number.
const BUGS: &str = "docs/historical-bugs.md";

/// Documents that our programs write, and that may therefore be cited without being in the tree.
const GENERATED: [&str; 2] = ["issue.md", "night.md"];

const COMMENT_MARKS: [&str; 4] = ["//!", "///", "//", "#"];

/// Checks every text file, except those of tidy itself, whose fixture has deliberate violations.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let bugs = tree.text(BUGS);
    for (path, source) in tree.texts.iter().filter(|(path, _)| !path.starts_with(SELF)) {
        let (lines, words): (Vec<usize>, Vec<&str>) = numbered_words(&source.text).unzip();
        for (at, word) in words.iter().enumerate() {
            let mut report = |message| findings.add(path, lines[at], "citation", message);
            if let Some(bug) = bug_number(word)
                && !bugs.contains(&format!("| {bug} |"))
            {
                report(format!("`{bug}` is not in {BUGS}: add its name and source"));
            }
            // Links have a rule of their own.
            let is_link = word.contains("://") || (path.ends_with(".md") && word.contains("]("));
            if !is_link && let Some((name, fragment)) = cited_document(word) {
                for message in missing(tree, name, fragment, &words[at + 1..]) {
                    report(message);
                }
            }
        }
    }
}

/// The words of a text with their line numbers, without the marks that begin comments.
fn numbered_words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines());
    let words = lines.flat_map(|(at, line)| line.split_whitespace().map(move |word| (at, word)));
    words.filter(|(_, word)| !COMMENT_MARKS.contains(word))
}

/// The bug number that a word is, such as `B01`.
fn bug_number(word: &str) -> Option<&str> {
    let word = word.trim_matches(|c: char| c.is_ascii_punctuation());
    let digits = word.strip_prefix('B')?;
    ((2..=3).contains(&digits.len()) && digits.bytes().all(|c| c.is_ascii_digit())).then_some(word)
}

/// The file name of the document that a word names, and the fragment after its `#`, if any.
/// `None` for a document that our programs write.
fn cited_document(word: &str) -> Option<(&str, Option<&str>)> {
    let ends_name = |c: char| !c.is_alphanumeric() && !"-_".contains(c);
    let (before, after) = word.split_once(".md")?;
    let stem = before.rsplit(ends_name).next().filter(|stem| !stem.is_empty())?;
    let name = &word[before.len() - stem.len()..word.len() - after.len()];
    let fragment = after.strip_prefix('#').and_then(|rest| rest.split(ends_name).next());
    let is_whole_name = after.chars().next().is_none_or(ends_name);
    (is_whole_name && !GENERATED.contains(&name)).then_some((name, fragment))
}

/// Returns a message for each cited document or section that does not exist. `next` are the words
/// after the name. If several documents have that name, a section may be in any of them.
fn missing(tree: &Tree, name: &str, fragment: Option<&str>, next: &[&str]) -> Vec<String> {
    let named = tree.ending(name).filter(|(path, _)| path.rsplit('/').next() == Some(name));
    let texts: Vec<&str> = named.map(|(_, source)| source.text.as_str()).collect();
    if texts.is_empty() {
        return vec![format!("`{name}` is not in the repository: add it, or cite a public source")];
    }
    let all_headings = || texts.iter().flat_map(|text| headings(text));
    let has_section = |number: &str| {
        // In a heading such as `## 2.4. Title`, the number is the second word.
        let mut numbers = all_headings().filter_map(|heading| heading.split(' ').nth(1));
        numbers.any(|found| found.trim_end_matches('.') == number)
    };
    let missing_numbers = section_numbers(next).into_iter().filter(|number| !has_section(number));
    let missing_fragment =
        fragment.filter(|cited| !all_headings().any(|line| anchor(line) == *cited));
    missing_numbers
        .chain(missing_fragment)
        .map(|section| format!("`{name}` has no section `{section}`: correct the citation"))
        .collect()
}

/// The numbers in words such as `sections 1, 2.4 to 2.6 and 7).`
fn section_numbers<'a>(words: &[&'a str]) -> Vec<&'a str> {
    let ["section" | "sections", rest @ ..] = words else { return Vec::new() };
    let mut numbers = Vec::new();
    for word in rest.iter().filter(|word| !["and", "to"].contains(word)) {
        if !word.starts_with(|c: char| c.is_ascii_digit()) {
            break;
        }
        let number = word.trim_end_matches(|c: char| c.is_ascii_punctuation());
        numbers.push(number);
        // This punctuation ends the citation, but a comma does not.
        if word[number.len()..].contains(['.', ')', ':']) {
            break;
        }
    }
    numbers
}
