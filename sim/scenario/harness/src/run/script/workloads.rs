//! Starts workloads. They avoid the requests that trigger a server's known bugs, so that those bugs
//! mask no others.

use std::collections::BTreeSet;

use detsim_language::ast::{Named, Target};
use detsim_language::capability::Capability;
use detsim_language::value::{Entry, Settings, Value, ValueType};
use detsim_record::{Reason, Unchecked};
use detsim_spec::defects::{NEWEST_MINOR, Workaround};
use detsim_world::options::{CACHES, KV, MONITOR, Options};
use litemap::LiteMap;

use crate::run::registry::Registry;
use crate::run::runner::{Reading, Runner};
use crate::stop::Stop;
use crate::workload::{ROUND, Scraper, VIA_INDEX, Workload};

/// The parameter with which a workload leaves out certain requests.
const AVOID: &str = "avoid";

/// What the runner remembers of the workloads that have begun.
#[derive(Debug, Default)]
pub struct Workloads {
    /// The key prefixes of the workloads that write each element once.
    prefixes: BTreeSet<String>,
    /// How many workloads of each kind have begun.
    rounds: LiteMap<String, u64>,
    /// All values of `avoid=` that these workloads have.
    avoided: BTreeSet<String>,
}

impl Workloads {
    /// Starts a workload, and completes its settings for the plan.
    pub fn begin(
        &mut self,
        runner: &mut Runner<'_>,
        registry: &Registry,
        named: &mut Named,
    ) -> Result<(), Stop> {
        let Some((entry, build)) = registry.workload(&named.kind) else {
            return Err(Stop::Harness(format!("there is no workload `{}`", named.kind)));
        };
        let settings =
            self.with_avoided_requests(runner, named, entry).with_defaults(entry.parameters);
        let mut settings = self.with_fresh_keys(&named.kind, settings);
        // The workload also gets settings that the runner derives, and that the plan leaves out.
        let mut derived = Vec::new();
        if named.kind == KV {
            derived.extend(resolve_kv(runner, named, &mut settings)?);
        }
        let earlier = self.rounds.entry(named.kind.clone()).or_default();
        derived.push((ROUND.to_owned(), Value::Count(*earlier)));
        *earlier += 1;
        let workload = build(&Settings([settings.0.clone(), derived].concat()));
        // `detsim bench` explains the limits of a closed loop itself, so no remark is needed.
        let is_explained = named.kind == KV && runner.options.is_benchmark();
        if !settings.has("rate") && ![MONITOR, CACHES].contains(&&*named.kind) && !is_explained {
            runner.omissions.unpaced.push(named.kind.clone());
        }
        start(runner, &named.kind, workload);
        named.settings = settings;
        Ok(())
    }

    /// Changes `prefix=` if an earlier workload had the same keys, as happens in a `repeat`. This
    /// applies only to workloads whose checks need each element to be written once.
    fn with_fresh_keys(&mut self, kind: &str, mut settings: Settings) -> Settings {
        let prefix = settings.0.iter_mut().find(|(name, _)| name == "prefix");
        if let Some((_, Value::Text(prefix))) = prefix
            && matches!(kind, "append" | "wr" | "set")
        {
            let given = prefix.clone();
            let mut number = 1;
            while self.prefixes.contains(prefix.as_str()) {
                number += 1;
                *prefix = format!("{number}{given}");
            }
            self.prefixes.insert(prefix.clone());
        }
        settings
    }

    /// A workload's settings, with an `avoid=` for the servers' known bugs unless the scenario
    /// gives one. The avoided words are remembered for [`Workloads::workarounds`].
    fn with_avoided_requests(
        &mut self,
        runner: &Runner<'_>,
        named: &Named,
        entry: &Entry,
    ) -> Settings {
        let mut settings = named.settings.clone();
        let parameter = entry.parameters.iter().find(|parameter| parameter.name == AVOID);
        let Some(ValueType::Words(words)) = parameter.map(|parameter| parameter.kind) else {
            return settings;
        };
        let defects = runner.cluster.avoided.iter();
        let avoidable = Vec::from_iter(defects.filter_map(|defect| match defect.workaround? {
            Workaround::Avoid(word) if words.contains(&word) => Some(word.to_owned()),
            _ => None,
        }));
        if !settings.has(AVOID) && !avoidable.is_empty() {
            settings.set(AVOID, Value::Words(avoidable));
        }
        self.avoided.extend(settings.words(AVOID).iter().cloned());
        settings
    }

    /// Sentences for the user about what the run has left out or changed because of known bugs.
    /// If the run was asked to reproduce a bug that these servers do not have, this also adds that
    /// to the run's limits.
    pub fn workarounds(&self, runner: &mut Runner<'_>) -> Vec<String> {
        let defects = runner.world.known_defects();
        for name in runner.options.reproduced().filter(|name| *name != Options::ALL) {
            if defects.iter().all(|defect| defect.name != name) {
                let what = format!("`{name}`: these servers have no known bug of that name");
                runner.execution.limits.push(Unchecked::new(Reason::NotReached, what));
            }
        }
        let newer = runner
            .world
            .releases()
            .into_iter()
            .flatten()
            .filter(|release| release.minor > NEWEST_MINOR);
        let inherited = newer.map(|release| {
            format!(
                "etcd {release} is assumed to have the known bugs that 3.{NEWEST_MINOR} has not \
                 fixed."
            )
        });
        let has_lost_power = !runner.history.facts().processes.power_losses.is_empty();
        let is_avoided = |name| runner.cluster.avoided.iter().any(|defect| defect.name == name);
        let applied = defects.iter().filter_map(|defect| {
            let what = match defect.workaround? {
                Workaround::Avoid(word) if self.avoided.contains(word) => {
                    format!("Workloads had `avoid={word}`")
                }
                Workaround::SyncRename(ending) if has_lost_power && is_avoided(defect.name) => {
                    format!("Renames of `*{ending}` were synced for the server")
                }
                _ => return None,
            };
            Some(defect.explain(&what))
        });
        inherited.chain(applied).chain(runner.cluster.workarounds.iter().cloned()).collect()
    }
}

/// Adds a workload to the run's traffic. In a benchmark, the first of the workloads that run
/// together also starts the scraper of metrics.
fn start(runner: &mut Runner<'_>, kind: &str, workload: Box<dyn Workload>) {
    // Expectations before the first workload only prepare the test, and do not count as checks.
    runner.execution.has_expectations &= runner.execution.has_workloads;
    let is_first = !runner.execution.has_workloads || runner.traffic.is_settling();
    runner.execution.has_workloads = true;
    let is_benchmark = runner.options.is_benchmark();
    let scrapes = is_first && is_benchmark && runner.world.capabilities().has(Capability::Http);
    if is_benchmark {
        for workload in runner.omissions.unpaced.clone() {
            runner.note(detsim_record::Remark::Unpaced { workload });
        }
    }
    if !runner.history.load.is_paced {
        runner.read_usage(Reading::Beginning);
    }
    let streams = runner.streams.clone();
    let (traffic, mut context) = runner.traffic();
    traffic.add(kind, workload, &streams, &mut context);
    if scrapes {
        let scraper = Scraper { members: context.members, has_scraped: false };
        traffic.add(MONITOR, Box::new(scraper), &streams, &mut context);
    }
}

/// Validates the settings of `workload kv`, and drops the default rate if it is a closed loop.
/// Returns a setting with the index of the member that `via=` selects, if it selects one.
fn resolve_kv(
    runner: &mut Runner<'_>,
    given: &Named,
    settings: &mut Settings,
) -> Result<Option<(String, Value)>, Stop> {
    if settings.number("clients") == Some(0) {
        return Err(Stop::Impossible("`workload kv` needs at least one client".to_owned()));
    }
    if settings.has("clients") {
        if given.settings.has("rate") {
            let why = "`workload kv` accepts either `rate=` (an open loop) or `clients=` (a closed \
                 loop): remove one of them";
            return Err(Stop::Impossible(why.to_owned()));
        }
        settings.remove("rate");
    }
    let member = runner.one(&match settings.text("via") {
        None | Some("all") => return Ok(None),
        Some("leader") => Target::Leader,
        Some("follower") => Target::Follower,
        Some(name) => Target::Name(name.to_owned()),
    })?;
    Ok(Some((VIA_INDEX.to_owned(), Value::Count(member.0 as u64))))
}
