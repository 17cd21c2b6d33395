//! Finds the one run that a user names, in a scenario, a bundle or the files of a report.

use std::path::Path;

use crate::engine::bundle::Bundle;
use crate::engine::paths::is_bundle;
pub(crate) use crate::engine::store::read_record;
use crate::engine::{Context, Generation, Named, Store, Usage};
use detsim_record::RunRecord;

/// Names one run.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// A scenario's name or file, or the `.bundle`, `.plan`, `.json` or `.html` file of a run.
    pub name: String,
    /// The seed. It overrides the one that the file names.
    pub seed: Option<u64>,
    /// The options with which a sweep has generated the scenario.
    pub generation: Generation,
    /// Whether the programs of a bundle may run without the monitor's confirmation.
    pub is_trusted: bool,
}

/// The run that the source names, and its earlier record if there is one.
pub(crate) fn find(
    context: &Context,
    source: &Source,
) -> Result<(Named, Option<RunRecord>), Usage> {
    let path = Path::new(&source.name);
    if is_bundle(path) {
        let bundle = Bundle::read(path, context.registry)?;
        confirm(context, source, &bundle.programs())?;
        let directory = Store::open(None, "replay")?;
        let plan = directory.shown_file(Bundle::PLAN);
        context.monitor.note(&format!("the bundle's plan is {plan}"));
        let named = bundle.unpack(&directory, context)?;
        context.warn(&named.choice);
        return Ok((Named { seed: source.seed.or(named.seed), ..named }, Some(bundle.record)));
    }
    let named = Named::find(&source.name, source.seed, &source.generation, context)?;
    if is_record(path) {
        return Ok((named, Some(read_record(path)?)));
    }
    // A report directory has the record beside the plan. The record is used only if the plan still
    // has the same statements, because an edited plan is a different run.
    let file = path.with_extension("json");
    let beside = match is_record(&file).then(|| read_record(&file)).transpose() {
        Ok(beside) => beside,
        // Beside a scenario, the file may belong to something else.
        Err(_) if named.loaded.recorded_by.is_none() => None,
        Err(Usage(why)) => {
            context.monitor.note(&format!("the replay is not compared with its record: {why}"));
            None
        }
    };
    let statements =
        |plan: &str| String::from_iter(plan.lines().filter(|line| !line.starts_with('#')));
    let beside =
        beside.filter(|record| statements(&record.plan) == statements(&named.loaded.text()));
    Ok((named, beside))
}

/// Whether a path names a run's record, which is a JSON file.
pub(crate) fn is_record(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "json") && path.is_file()
}

/// Lists the programs that a bundle would run. Unless the bundle is trusted, asks the user for
/// permission, and fails without it.
fn confirm(context: &Context, source: &Source, programs: &[String]) -> Result<(), Usage> {
    if programs.is_empty() {
        return Ok(());
    }
    let monitor = context.monitor;
    monitor.note(&format!("{} runs these programs, with your permissions:", source.name));
    for program in programs {
        monitor.note(&format!("  {}", program.replace(char::is_control, "?")));
    }
    if !source.is_trusted && !monitor.confirm("Run them?") {
        return Err(Usage("Nothing was run. If you trust the bundle, add --yes.".to_owned()));
    }
    Ok(())
}
