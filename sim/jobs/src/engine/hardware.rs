//! The links and disks of the user's cluster, as `--rtt`, `--sync` and `--disk` describe them.

use std::borrow::Cow;
use std::time::Duration;

use detsim::fault::DiskModel;
use detsim::language::ast::{Action, Line, Statement};
use detsim::language::value::show_duration;
use detsim::language::{Script, Vocabulary};

use crate::engine::Usage;
use crate::engine::disks::{Disk, usual_disks};

/// The default changes no scenario.
#[derive(Clone, Debug, Default)]
pub struct Hardware {
    /// The disks as the user has described them.
    pub(crate) disk: Disk,
    pub(crate) model: DiskModel,
    /// The round-trip time between members.
    pub(crate) rtt: Option<Duration>,
}

impl Hardware {
    /// # Errors
    ///
    /// If the disk's settings are malformed, its file cannot be read, or a scenario could not
    /// have these values.
    pub fn new(disk: Disk, rtt: Option<Duration>) -> Result<Hardware, Usage> {
        let hardware = Hardware { model: disk.model(None)?, disk, rtt };
        hardware.script(&["n1".to_owned(), "n2".to_owned()])?;
        Ok(hardware)
    }

    /// A script that declares each of these members on a line, and then has their statements.
    fn script(&self, names: &[String]) -> Result<Script, Usage> {
        let keywords = std::iter::once("cluster").chain(std::iter::repeat("member"));
        let declared = keywords.zip(names).map(|(keyword, name)| format!("{keyword} {name}"));
        let text = Vec::from_iter(declared.chain(self.statements(names))).join("\n");
        detsim::language::parse("", &text, Vocabulary::default())
            .map_err(|errors| Usage(format!("--rtt, --sync or --disk: {}", errors[0].problem)))
    }

    /// The statements that give these members the links and the disks.
    pub(crate) fn statements(&self, names: &[String]) -> impl Iterator<Item = String> + use<> {
        let links = self.rtt.filter(|_| names.len() > 1).map(|rtt| {
            format!("link {0} | {0} latency={1} usual", names.join(" "), show_duration(rtt / 2))
        });
        links.into_iter().chain(usual_disks(self.model.clone()))
    }

    /// Writes the statements into a script before its first start, unless it has them.
    pub(crate) fn apply<'a>(&self, mut script: Cow<'a, Script>) -> Cow<'a, Script> {
        if self.rtt.is_none() && self.model == DiskModel::default() {
            return script;
        }
        let is_start = |line: &Line| {
            line.repeat.is_some()
                || matches!(line.statement, Some(Statement::Do(Action::Start { .. })))
        };
        let declared = script.lines.iter().take_while(|line| !is_start(line));
        let names = Vec::from_iter(declared.flat_map(|line| match &line.statement {
            Some(Statement::Cluster { members, .. }) => members.clone(),
            Some(Statement::Member { name, .. }) => vec![name.clone()],
            _ => Vec::new(),
        }));
        if names.is_empty() {
            return script;
        }
        let own =
            self.script(&names).expect("the values were checked, and the names are a script's");
        for statement in own.statements().skip(names.len()) {
            if !script.has(|other| other == statement) {
                script = Cow::Owned(script.with_above(statement.clone(), is_start));
            }
        }
        script
    }

    /// The options that describe the same hardware.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let sync = self.disk.sync.map(|(low, high)| {
            ["--sync".to_owned(), format!("{}..{}", show_duration(low), show_duration(high))]
        });
        let disks = self.disk.settings.iter().map(|it| ["--disk".to_owned(), it.clone()]);
        let rtt = self.rtt.map(|rtt| ["--rtt".to_owned(), show_duration(rtt)]);
        sync.into_iter().chain(disks).chain(rtt).flatten().collect()
    }
}
