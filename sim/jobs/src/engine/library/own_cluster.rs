//! Gives the user's cluster to a scenario that has no `cluster` line.

use detsim::language::value::show_duration;
use detsim_deployment::Deployment;

use super::cluster::{declarations, header};
use crate::engine::header::is_header_line;

/// The first words of the statements that come before the members are declared.
const OPTIONS: [&str; 4] = ["option", "seed", "needs", "from"];
/// The first words of the statements that prepare the members for their first start.
const PREPARING: [&str; 13] = [
    "flags",
    "clear-flags",
    "file",
    "member",
    "host",
    "resolve",
    "authority",
    "certificate",
    "trust",
    "disk",
    "link",
    "app",
    "import",
];

/// The lines that a scenario gets from a deployment.
#[derive(Clone, Debug)]
pub(super) struct OwnCluster {
    /// The deployment's files, separated by commas.
    pub name: String,
    header: Vec<String>,
    declarations: Vec<String>,
    first_start: Vec<String>,
    supervisors: Vec<String>,
}

/// A scenario with the lines of a deployment.
#[derive(Default)]
pub(super) struct Composed {
    pub text: String,
    /// The number that each line has in the user's file, or 0.
    numbers: Vec<u32>,
}

impl Composed {
    /// The number in the user's file of a line of `text`. It is 0 for a line of the deployment.
    pub fn own_number(&self, number: u32) -> u32 {
        let index = (number as usize).checked_sub(1);
        index.and_then(|index| self.numbers.get(index)).copied().unwrap_or(0)
    }

    fn add(&mut self, number: u32, line: &str) {
        self.text.extend([line, "\n"]);
        self.numbers.resize(self.numbers.len() + line.split('\n').count(), number);
    }

    fn add_generated(&mut self, lines: &[String]) {
        lines.iter().for_each(|line| self.add(0, line));
    }
}

impl OwnCluster {
    pub fn of(deployment: &Deployment, name: &str) -> OwnCluster {
        let hosts = deployment.hosts().filter(|(_, member)| member.launcher.restart.is_some());
        let mut first_start = deployment.first_start(deployment.patience());
        // The members must run as their files say, and not as they were first started.
        let within = show_duration(deployment.patience());
        for host in deployment.names().iter().filter(|_| deployment.is_bootstrapped_otherwise()) {
            first_start
                .extend([format!("restart {host}"), format!("expect all ready within={within}")]);
        }
        OwnCluster {
            name: name.to_owned(),
            header: header(deployment),
            declarations: declarations(deployment),
            first_start,
            supervisors: hosts.flat_map(|(host, it)| it.launcher.statements(&host, &[])).collect(),
        }
    }

    /// The scenario with this cluster. `None` if it has its own, or is a profile.
    ///
    /// The cluster is created as its files demand, unless the scenario begins by starting single
    /// members.
    pub fn around(&self, text: &str) -> Option<Composed> {
        let words = |line| {
            Vec::from_iter(str::split_whitespace(line).take_while(|it| !it.starts_with('#')))
        };
        // The word may follow a mark such as `either`.
        let declares = |line| match words(line)[..] {
            ["cluster" | "profile", ..] => true,
            [mark, "cluster", ..] => ["?", "either", "or", "and"].contains(&mark),
            _ => false,
        };
        if text.lines().any(declares) {
            return None;
        }
        let mut composed = Composed::default();
        let mut own = (1..).zip(text.lines()).peekable();
        let mut copy_while = |composed: &mut Composed, firsts: &[&str]| {
            let fits =
                |(_, line): &(u32, _)| words(*line).first().is_none_or(|it| firsts.contains(it));
            while let Some((number, line)) = own.next_if(fits) {
                composed.add(number, line);
            }
            own.peek().map(|(_, line)| words(*line))
        };
        copy_while(&mut composed, &[]);
        let mut comments = composed.text.lines().map(|line| line.trim_start_matches(['#', ' ']));
        if !comments.any(is_header_line) {
            composed.add_generated(&self.header);
        }
        copy_while(&mut composed, &OPTIONS);
        composed.add_generated(&self.declarations);
        match copy_while(&mut composed, &PREPARING).as_deref() {
            Some(["start", "all"]) => {
                own.next();
                composed.add_generated(&self.first_start);
            }
            Some(["start", ..]) => {}
            _ => composed.add_generated(&self.first_start),
        }
        composed.add_generated(&self.supervisors);
        own.for_each(|(number, line)| composed.add(number, line));
        Some(composed)
    }
}
