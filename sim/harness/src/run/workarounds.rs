//! Keeps a run clear of its servers' known defects, so that these mask no other bug, and says so.

use detsim_judge::defects::{NEWEST_MINOR, Workaround};
use detsim_language::ast::Named;
use detsim_language::value::{Entry, Settings, Value, ValueType};
use detsim_record::FaultEvent;

use super::Options;
use super::runner::Runner;

const AVOID: &str = "avoid";

impl Runner<'_> {
    /// A workload's settings with an `avoid=` for the servers' known defects, unless it has one.
    pub(super) fn avoiding(&mut self, named: &Named, entry: &Entry) -> Settings {
        let mut settings = named.settings.clone();
        let parameter = entry.parameters.iter().find(|parameter| parameter.name == AVOID);
        let Some(ValueType::Words(words)) = parameter.map(|it| it.kind) else { return settings };
        let mut defects = self.world.known_defects();
        defects.retain(|defect| !self.options.reproduces(defect.name));
        let avoidable = defects.iter().filter_map(|defect| match defect.workaround? {
            Workaround::Avoid(word) if words.contains(&word) => Some(word.to_owned()),
            _ => None,
        });
        let avoidable: Vec<String> = avoidable.collect();
        if !settings.has(AVOID) && !avoidable.is_empty() {
            settings.0.push((AVOID.to_owned(), Value::Words(avoidable)));
        }
        self.avoided.extend(settings.words(AVOID).iter().cloned());
        settings
    }

    /// What the run has left out or changed because of known defects, in sentences.
    pub(super) fn workarounds(&mut self) -> Vec<String> {
        let defects = self.world.known_defects();
        for name in self.options.reproduced().filter(|name| *name != Options::ALL) {
            if defects.iter().all(|it| it.name != name) {
                let what = format!("`{name}`: it is no known defect of these servers");
                self.execution.limits.push(what);
            }
        }
        let newer =
            self.world.releases().into_iter().flatten().filter(|it| it.minor > NEWEST_MINOR);
        let inherited = newer.map(|release| {
            format!(
                "etcd {release} is taken to have the defects that 3.{NEWEST_MINOR} has not fixed."
            )
        });
        let mut events = self.history.nemesis_events.iter().flat_map(|it| &it.fault_events);
        let has_lost_power = events.any(|it| matches!(it, FaultEvent::PowerLost(_)));
        let done = defects.iter().filter_map(|defect| {
            let what = match defect.workaround? {
                Workaround::Avoid(word) if self.avoided.contains(word) => {
                    format!("Workloads had `avoid={word}`")
                }
                Workaround::SyncRename(ending)
                    if has_lost_power && !self.options.reproduces(defect.name) =>
                {
                    format!("Renames of `*{ending}` were synced for the server")
                }
                _ => return None,
            };
            Some(format!("{what}, because of the known defect {}: {}.", defect.name, defect.what))
        });
        inherited.chain(done).collect()
    }
}
