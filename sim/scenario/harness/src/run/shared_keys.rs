//! Points out the keys that a scenario writes itself, although a workload may change them too.

use std::collections::BTreeMap;

use detsim_language::ast::{Action, Named, Request, Statement};
use detsim_language::value::quoted_if_needed;
use detsim_language::{Script, Vocabulary};
use detsim_record::{Call, OmissionKind};
use detsim_world::options::KV;

use super::runner::Runner;

/// Notes an omission for each such key, and adds it to the failed expectations about that key.
pub fn point_out(runner: &mut Runner<'_>, script: &Script, vocabulary: Vocabulary) {
    let mut workloads = Vec::new();
    for statement in script.statements() {
        if let Statement::Workload(workload) = statement
            && !workloads.contains(&workload)
        {
            workloads.push(workload);
        }
    }
    if workloads.is_empty() || runner.options.is_lenient() {
        return;
    }
    let mut shared = BTreeMap::new();
    for key in script.statements().filter_map(written_key) {
        let Some(workload) = workloads.iter().find(|it| may_change(it, key, vocabulary)) else {
            continue;
        };
        let kind = &workload.kind;
        let why =
            format!("is among the keys that `workload {kind}` may change: choose another key");
        runner.omissions.add(OmissionKind::SharedKey, &quoted_if_needed(key), &why);
        shared.insert(key.as_bytes(), format!(". `{}` {why}", quoted_if_needed(key)));
    }
    for deviation in &mut runner.execution.deviations {
        if let Some(op) = deviation.operations.first()
            && let Call::Range(range) = &runner.history.operation(*op).call
            && let Some(hint) = shared.get(&range.key.0[..])
        {
            deviation.what += hint;
        }
    }
}

fn written_key(statement: &Statement) -> Option<&str> {
    let request = match statement {
        Statement::At(_, Action::Ask(operation)) => &operation.request,
        _ => statement.request()?,
    };
    if let Request::Put { key, .. } = request { Some(key) } else { None }
}

fn may_change(workload: &Named, key: &str, vocabulary: Vocabulary) -> bool {
    let entry = vocabulary.workloads.iter().find(|entry| entry.name == workload.kind);
    let settings = workload.settings.with_defaults(entry.map_or(&[], |entry| entry.parameters));
    match (settings.text("prefix"), workload.kind.as_str()) {
        _ if settings.words("writes") == ["anywhere"] => true,
        (Some(prefix), _) => key.starts_with(prefix),
        (None, KV) => key.starts_with("kv/"),
        (None, "register") => key.strip_prefix('r').is_some_and(|it| it.parse::<u64>().is_ok()),
        (None, _) => false,
    }
}
