//! Keeps an option that names an output file from destroying a file of the user's.
//!
//! Such an option may replace only a file of the kind that it writes, and never a file that another
//! argument names. It also replaces nothing if an input is of that same kind. The reason is that a
//! shell expands `shrink --out kept/*.scenario` so that the first scenario becomes the output.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use detsim_jobs::engine::paths::{destination, is_inherited, is_same};
use detsim_jobs::engine::{Context, Usage, shown};

/// An option that names an output file.
struct Output {
    /// The name of the option's field, by which clap identifies it.
    id: &'static str,
    option: &'static str,
    /// The kind of file that the option writes, for messages.
    kind: &'static str,
    /// Recognizes a file of that kind by its beginning.
    is_of_this_kind: fn(&str) -> bool,
}

const JUNIT: &str = "junit";
/// The text that precedes the title in every HTML report of detsim.
const BEFORE_TITLE: &str = r#"<meta name="color-scheme" content="light dark"><title>"#;

/// A file that an option does not recognize is never overwritten. So if a format changes, and its
/// entry here does not, the command refuses to replace its own earlier output.
const OUTPUTS: [Output; 6] = [
    Output {
        id: JUNIT,
        option: "--junit",
        kind: "JUnit report",
        is_of_this_kind: |text| text.trim_start().starts_with('<') && text.contains("<testsuite"),
    },
    Output {
        id: "csv",
        option: "--csv",
        kind: "table of detsim's figures",
        is_of_this_kind: |text| {
            text.starts_with("scenario,variant,") || text.starts_with("members,load,")
        },
    },
    Output {
        id: "trace",
        option: "--trace",
        kind: "trace",
        // A trace begins with the time of its first event. A trace without events is a blank line.
        is_of_this_kind: |text| {
            text.trim().is_empty() || text.trim_start().starts_with("0.000000000 ")
        },
    },
    Output {
        id: "bundle",
        option: "--bundle",
        kind: "bundle",
        // These are gzip's two magic bytes. The second is not valid UTF-8, so it was replaced.
        is_of_this_kind: |text| text.starts_with("\u{1f}\u{fffd}"),
    },
    Output {
        id: "report_file",
        option: "--out",
        kind: "report of detsim",
        is_of_this_kind: |text| text.starts_with("<!DOCTYPE html>") && text.contains(BEFORE_TITLE),
    },
    Output {
        id: "scenario_file",
        option: "--out",
        kind: "shrunk scenario",
        is_of_this_kind: |text| {
            (text.contains("\n# Needs ") || text.contains("\n# Shrunk to "))
                && text.contains("\n# Recorded by detsim")
        },
    },
];

/// How many bytes of a file are read to recognize its kind.
const HEAD_BYTES: u64 = 256 << 10;

/// Fails if the command would overwrite a file that it must not overwrite.
pub fn check_outputs(context: &Context, matches: &ArgMatches) -> Result<(), Usage> {
    if let Some((_, inner)) = matches.subcommand() {
        return check_outputs(context, inner);
    }
    for output in OUTPUTS {
        let Some(file) = &output_file(matches, output.id) else { continue };
        // A terminal or a pipe has nothing to lose.
        if file.exists() && !file.is_file() {
            continue;
        }
        let others = Vec::from_iter(other_arguments(context, matches, output.id));
        if let Some(why) = output.objection(file, &others) {
            return Err(Usage(format!(
                "{} will not overwrite {}: {why}. Name another file.",
                output.option,
                shown(file)
            )));
        }
    }
    Ok(())
}

/// Removes the JUnit report of an earlier command, which [`check_outputs`] must have recognized as
/// one. This command may end before it writes its own, and a CI server must not read the old one.
///
/// A dry run writes no report, and so removes none. A symlink such as `/dev/stdout` also stays,
/// because the new report must be written through it.
pub fn remove_old_junit(matches: &ArgMatches) {
    if let Some((_, inner)) = matches.subcommand() {
        return remove_old_junit(inner);
    }
    let is_dry = matches!(matches.try_get_one("dry_run"), Ok(Some(&true)));
    if !is_dry
        && let Some(old) = output_file(matches, JUNIT)
        && old.is_file()
        && !old.is_symlink()
    {
        // If the file cannot be removed, writing the new report fails later and says why.
        let _ = fs::remove_file(old);
    }
}

/// The file that an option names. `None` if the command has no such option, or the user has not
/// given it.
fn output_file(matches: &ArgMatches, id: &str) -> Option<PathBuf> {
    Some(destination(matches.try_get_one::<PathBuf>(id).ok()??))
}

impl Output {
    fn recognizes(&self, file: &Path) -> bool {
        head(file).is_some_and(|text| (self.is_of_this_kind)(&text))
    }

    /// Why this option must not write to `file`, or `None` if it may. `others` are the files that
    /// the other arguments name.
    fn objection(&self, file: &Path, others: &[PathBuf]) -> Option<String> {
        let kind = self.kind;
        if others.iter().any(|other| is_same(file, other)) {
            return Some("the command also uses that file for something else".to_owned());
        }
        // The user has already chosen to write to a file that the shell has opened, and a missing
        // or empty file has nothing to lose.
        if is_inherited(file) || !has_content(file) {
            return None;
        }
        if !self.recognizes(file) {
            return Some(format!("the file exists, and is not a {kind}"));
        }
        others.iter().any(|other| self.recognizes(other)).then(|| {
            format!(
                "the file is a {kind}, like the command's input, so you may have meant it as an \
                 input too"
            )
        })
    }
}

/// The files that the other arguments may name: by their paths, or as scenarios.
fn other_arguments(
    context: &Context,
    matches: &ArgMatches,
    own: &str,
) -> impl Iterator<Item = PathBuf> {
    // clap also lists groups of options, whose values are option names and not files.
    let others = matches
        .ids()
        .filter(move |id| *id != own && matches.try_get_many::<clap::Id>(id.as_str()).is_err());
    let values = others.flat_map(|id| matches.get_raw(id.as_str()).into_iter().flatten());
    let library = context.library();
    values.flat_map(move |value| {
        let mut files = library.files_named(&value.to_string_lossy());
        files.push(value.into());
        files
    })
}

fn has_content(file: &Path) -> bool {
    file.metadata().is_ok_and(|found| found.is_file() && found.len() > 0)
}

/// Reads the beginning of a regular file. `None` if the file is empty or cannot be read. An
/// unreadable file is thus of no kind, and so is protected.
fn head(file: &Path) -> Option<String> {
    if !has_content(file) {
        return None;
    }
    let mut bytes = Vec::new();
    File::open(file).ok()?.take(HEAD_BYTES).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
