//! Finds what a world cannot do for a script, before anything starts.

use super::Registry;
use crate::language::ast::{Action, Expect, Flag, Statement};
use crate::language::flags::{REJECTIONS, SERVER};
use crate::language::{Need, Script, needs};
use crate::world::{Launch, World};

/// The first statement that needs what a world cannot do, and why.
pub fn obstacle(registry: &Registry, script: &Script, world: &dyn World) -> Option<String> {
    let is_unmet = |need: &Need<'_>| !world.capabilities().has(need.capability);
    let Some(need) = needs(script, registry.vocabulary()).find(is_unmet) else {
        return lacking_flag(script, world);
    };
    let Need { capability, line, statement } = need;
    Some(format!("`{statement}` at line {line}: {}", world.unsupported(capability)))
}

/// Whether a script waits for a server to reject a flag.
pub fn expects_bad_flag(script: &Script) -> bool {
    script.statements().any(|(_, statement)| match statement {
        Statement::Expect(Expect::Exits { log: Some(text), .. } | Expect::Log { text, .. }) => {
            REJECTIONS.iter().any(|rejection| text.contains(rejection))
        }
        _ => false,
    })
}

/// The first statement with a flag that the server lacks, whichever value is drawn. If members
/// choose their servers or versions, only their starts can tell more than that a server is missing.
fn lacking_flag(script: &Script, world: &dyn World) -> Option<String> {
    let flags = || {
        script.statements().flat_map(|(line, statement)| {
            flags_of(statement).iter().map(move |flag| (line, statement, flag))
        })
    };
    let is_choice = |flag: &Flag| [SERVER, "compat-version"].contains(&flag.name.as_str());
    let has_choices = flags().any(|(.., flag)| is_choice(flag));
    let is_verbatim = expects_bad_flag(script);
    flags().filter(|(.., flag)| !has_choices || flag.name == SERVER).find_map(
        |(line, statement, flag)| {
            let errors = flag.choices.iter().map(|value| {
                let flags = vec![(flag.name.clone(), value.clone())];
                world.check_flags(&Launch { flags, is_verbatim, ..Launch::default() }).err()
            });
            let error = errors.collect::<Option<Vec<_>>>()?.pop()?;
            Some(format!("`{statement}` at line {line}: {error}"))
        },
    )
}

fn flags_of(statement: &Statement) -> &[Flag] {
    match statement {
        Statement::Cluster { flags, .. } | Statement::Member { flags, .. } => flags,
        Statement::Do(Action::Start(start) | Action::Restart(start))
        | Statement::At(_, Action::Start(start) | Action::Restart(start)) => &start.flags,
        _ => &[],
    }
}
