//! Gives the built-in scenarios about bootstraps, restores and membership fresh seeds.

use std::time::Duration;

use detsim_harness::run::VOCABULARY;
use detsim_language::ast::{Action, Expect, Flag, Statement};
use detsim_language::choices::Template;
use detsim_language::value::Value;
use detsim_language::{Script, needs, parse};

use super::{Drawn, FILES, Swarm};

const DIRECTORIES: [&str; 3] = ["bootstrap/", "disaster/", "membership/"];
/// A scenario with more statements, or that waits for longer, would cost too much.
const STATEMENTS_MAX: usize = 80;
const TIME_MAX: Duration = Duration::from_secs(30);
/// The deadline of `converge`, unless the scenario sets one. With a few seeds, etcd needs a second
/// attempt at a request that has timed out after 7 s.
const RECOVERY: Duration = Duration::from_secs(30);

fn flags_of(statement: &Statement) -> &[Flag] {
    match statement {
        Statement::Cluster { flags, .. } | Statement::Member { flags, .. } => flags,
        Statement::Do(Action::Start(start) | Action::Restart(start)) => &start.flags,
        _ => &[],
    }
}

impl Swarm {
    /// The `nth` of those scenarios with this seed, or the next one that suits a sweep.
    pub(super) fn built_in(&self, seed: u64, nth: u64) -> Option<Drawn> {
        let is_own = |name: &str| DIRECTORIES.iter().any(|it| name.starts_with(it));
        let all = Vec::from_iter(FILES.iter().filter(|(name, _)| is_own(name)));
        let first = (nth % all.len() as u64) as usize;
        let (name, body) = all[first..].iter().chain(&all[..first]).find_map(|(name, text)| {
            let script = match Template::read(name, text, VOCABULARY).expect("it is built in") {
                Some((template, _)) => template.of_seed(seed),
                None => parse(name, text, VOCABULARY).expect("it is built in"),
            };
            self.suits(&script).then_some((name, script))
        })?;
        let mut script = self.head(seed, &format!("the built-in scenario {name}"));
        script.lines.push(Statement::option("recovery", Value::Duration(RECOVERY)).into());
        script.lines.extend(body.lines);
        Some(Drawn {
            script,
            features: vec!["a built-in scenario".to_owned()],
            profiles: Vec::new(),
        })
    }

    /// Whether the world can run a script cheaply, and the script should pass with every seed. A
    /// violation that it expects may depend on timing.
    fn suits(&self, script: &Script) -> bool {
        let time = script.statements().map(|statement| match statement {
            Statement::Run(time) | Statement::Wait(time) => *time,
            _ => Duration::ZERO,
        });
        let is_plain = |statement: &Statement| {
            !matches!(statement, Statement::Seed(_) | Statement::Expect(Expect::Finding(_)))
                && flags_of(statement).iter().all(|flag| self.has_flag(flag))
        };
        time.sum::<Duration>() <= TIME_MAX
            && script.statements().count() <= STATEMENTS_MAX
            && script.statements().all(is_plain)
            && self.require(needs(script, VOCABULARY).map(|it| it.capability)).is_ok()
    }
}
