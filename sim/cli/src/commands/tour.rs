//! The introduction that `detsim` runs without a command: four accidents, shown on one screen.

use detsim_jobs::engine::shown;
use detsim_jobs::run::{Demonstration, Runs};
use detsim_record::Verdict;

/// The columns of an ordinary terminal.
const WIDTH: usize = 80;

/// Each scenario, with what it does and what its `expect` lines demand.
const ACCIDENTS: [(&str, &str); 4] = [
    (
        "bootstrap/new-again-wiped",
        "A wrong initial-cluster-state: a member loses its disk and is started as `new`. It must \
         refuse to run, and the other two must keep serving.",
    ),
    (
        "bootstrap/token-collision-peer-hidden",
        "A token collision: two wiped members form a new cluster with the old token.",
    ),
    (
        "partition/leader-isolated",
        "A partition: the leader is isolated. The others must elect a new leader, and the old \
         leader must answer no linearizable read.",
    ),
    (
        "disaster/kube-watchers",
        "A restore: a Kubernetes cluster's etcd is restored without --bump-revision.",
    ),
];

/// The names of the scenarios.
pub fn scenarios() -> Vec<String> {
    ACCIDENTS.map(|(name, _)| name.to_owned()).into()
}

/// Renders the introduction for these runs. Returns `None` unless every run passed without remarks,
/// because only the normal output can explain other results.
pub fn screen(program: &str, done: &Runs) -> Option<String> {
    let runs = &done.runs;
    let directory = shown(&done.conclusion.directory);
    let first = runs.first()?;
    let servers = first.tested().join(" and ");
    let seed = first.seed;
    let mut text = wrap("", &format!("Four accidents with seed {seed}, on {servers}."));
    for (name, story) in ACCIDENTS {
        let run = runs.iter().find(|run| run.scenario == name)?;
        if run.verdict != Verdict::Passed || !run.remarks.is_empty() {
            return None;
        }
        let verdict = match done.demonstrations.get(name) {
            Some(Demonstration { signature, sentence, .. }) => {
                format!("  violation, as expected: {signature}\n{}", wrap("  ", sentence))
            }
            None => "  passed: no checker found a violation\n".to_owned(),
        };
        text +=
            &format!("\n{}{verdict}  {directory}/{}\n", wrap("", story), run.html_report.as_ref()?);
    }
    let (name, _) = ACCIDENTS[0];
    Some(format!(
        "{text}\n\
         Read a scenario:    {program} show {name}\n\
         Run all scenarios:  {program} run\n\
         List the commands:  {program} --help\n"
    ))
}

/// Breaks prose into indented lines that fit the terminal.
fn wrap(indent: &str, prose: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in prose.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < WIDTH => line.extend([" ", word]),
            _ => lines.push(format!("{indent}{word}")),
        }
    }
    lines.join("\n") + "\n"
}
