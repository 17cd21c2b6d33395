//! `--app`: makes a profile of the commands of a user's programs.

use std::borrow::Cow;
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use detsim::language::apps::split;
use detsim::language::ast::Statement;
use detsim::language::value::{Settings, Value};
use detsim::run::{VOCABULARY, WARNABLE};
use detsim_campaign::Usage;
use detsim_campaign::folder::Folder;
use detsim_campaign::library::{Loaded, parse};
use detsim_campaign::paths::shown;
use detsim_record::RunRecord;

use crate::args::time;

/// The name of that profile.
const NAME: &str = "app";

/// The programs to test.
#[derive(Args, Clone, Debug)]
pub struct AppArgs {
    /// Test this program, with faults that are aimed at what it does. In single quotes,
    /// `${endpoints}` stands for the members' URLs, and `${name}` for a1, a2 and so on. Repeat the
    /// option for programs that work together.
    #[arg(long, value_name = "COMMAND", help_heading = HEADING)]
    app: Vec<String>,
    /// Run so many copies of each program, each on its own host.
    #[arg(long, value_name = "N", default_value = "1", requires = "app", help_heading = HEADING)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=20))]
    copies: u8,
    /// The files and folders that the programs read, separated by commas.
    #[arg(long, value_name = "PATHS", requires = "app", help_heading = HEADING)]
    files: Option<String>,
    /// Restart a program this long after it exits. No exit then fails a run, not even a crash.
    #[arg(long, value_name = "TIME", value_parser = time, requires = "app", help_heading = HEADING)]
    restart: Option<Duration>,
    /// Show each program only so many processors.
    #[arg(long, value_name = "N", requires = "app", help_heading = HEADING)]
    cpus: Option<u64>,
    /// Also restore the cluster from a snapshot, which loses the latest writes.
    #[arg(long, requires = "app", help_heading = HEADING)]
    restore: bool,
    /// Leave out these nemeses: `lease-timeout,kill`.
    #[arg(long, value_name = "NEMESES", value_delimiter = ',', requires = "app")]
    #[arg(value_parser = PossibleValuesParser::new(VOCABULARY.nemeses.iter().map(|it| it.name)))]
    #[arg(hide_possible_values = true, help_heading = HEADING)]
    without: Vec<String>,
    /// Fail a run that has one of these warnings, or any.
    #[arg(long, value_name = "RULES", num_args = 0..=1, require_equals = true, requires = "app")]
    #[arg(value_delimiter = ',', value_parser = PossibleValuesParser::new(WARNABLE))]
    #[arg(help_heading = HEADING)]
    fail_on_warnings: Option<Vec<String>>,
}

const HEADING: &str = "Your own program";

impl AppArgs {
    /// Writes the profile to a file, from which any seed can be replayed. Returns its path.
    pub(super) fn save(&self, folder: &Folder) -> Option<String> {
        let saved = folder.put(&format!("{NAME}.scenario"), self.profile().ok()??.text());
        let path = saved.as_deref().ok().map(shown);
        folder.note(saved);
        path
    }

    /// `None` without `--app`.
    pub(super) fn profile(&self) -> Result<Option<Loaded>, Usage> {
        if self.app.is_empty() {
            return Ok(None);
        }
        let mut words = self.app.iter().flat_map(|it| split(it).unwrap_or_default().1);
        if let Some(word) = words.find(|it| ["&&", "||", "|", ">"].contains(&it.as_str())) {
            return Err(Usage(format!("--app: `{word}` needs a shell: use `bash -c \"...\"`")));
        }
        let mut text = format!("profile{}", if self.restore { " restore" } else { "" });
        text.extend(self.without.iter().map(|it| format!(" without={it}")));
        if let Some(failing) = &self.fail_on_warnings {
            let is_left = |rule: &&str| !failing.is_empty() && failing.iter().all(|it| it != rule);
            let left = Vec::from_iter(WARNABLE.iter().copied().filter(is_left)).join(",");
            text += &format!("\noption warn={}", if left.is_empty() { "none" } else { &left });
        }
        text += "\ncluster n1 n2 n3\n";
        let commands = self.app.iter().flat_map(|it| std::iter::repeat_n(it, self.copies.into()));
        for (command, number) in commands.zip(1..) {
            let all = [
                ("cmd", Some(Value::Text(command.clone()))),
                ("files", self.files.clone().map(Value::Text)),
                ("restart", self.restart.map(Value::Duration)),
                ("cpus", self.cpus.map(Value::Count)),
            ];
            let settings = Settings(
                all.into_iter().filter_map(|(name, it)| Some((name.to_owned(), it?))).collect(),
            );
            text += &format!("{}\n", Statement::App { name: format!("a{number}"), settings });
        }
        // The user has written no file, so a line and a column would mean nothing.
        let unplaced = |Usage(all)| {
            Usage(format!(
                "--app: {}",
                all.lines().next().and_then(|it| it.split_once(": ")).map_or(&*all, |it| it.1)
            ))
        };
        Ok(Some(parse(NAME, NAME, &text).map_err(unplaced)?.0))
    }
}

/// A scenario under the name by which `replay` finds it, given the file of [`AppArgs::save`].
pub(super) fn as_file<'a>(scenario: &'a Loaded, file: Option<&str>) -> Cow<'a, Loaded> {
    match file.filter(|_| scenario.name == NAME) {
        Some(file) => Cow::Owned(Loaded { name: file.to_owned(), ..scenario.clone() }),
        None => Cow::Borrowed(scenario),
    }
}

/// Keeps a run from counting as a test if one of its applications has never reached etcd.
pub(super) fn note_unconnected(record: &mut RunRecord) {
    let history = &record.history;
    if let Some(app) = history.apps.iter().find(|it| history.is_unconnected(it))
        && record.verdict.is_green()
    {
        let name = history.app_name(app);
        record.remarks = vec![format!(
            "{name} never got an answer from etcd: its command may lack `${{endpoints}}`"
        )];
        record.is_vacuous = true;
    }
}
