//! Finds the settings with which a nemesis has a target in a given cluster. For example, a cluster
//! of two has no minority. The nemesis draws trial faults, so that no table repeats its logic.

use detsim_kernel::seed::Streams;
use detsim_language::ast::{Flag, Named};
use detsim_language::value::{Settings, Value};
use detsim_record::MemberIndex;

use super::view::View;
use super::{KINDS, draw_fault};

/// The number of trial faults that must all find no target before a setting counts as infeasible.
const TRIALS: usize = 12;

/// Removes from a built-in nemesis the choices that would find no target. The cluster is assumed to
/// be healthy, with `members` members that have these flags, and `spares` empty hosts. Returns
/// `None` if no trial finds a target, or if the nemesis is not built in.
pub fn feasible(
    mut nemesis: Named,
    members: usize,
    spares: usize,
    flags: &[Flag],
) -> Option<Named> {
    let view = healthy(members, spares, flags);
    let entry = KINDS.iter().find(|entry| entry.name == nemesis.kind)?;
    let mut stream = Streams::new(0).stream("feasibility");
    let mut strikes = |settings: &Settings| {
        (0..TRIALS).any(|_| !draw_fault(entry.name, None, settings, &view, &mut stream).is_empty())
    };
    for (name, value) in nemesis.settings.with_defaults(entry.parameters).0 {
        let Value::Words(mut words) = value else { continue };
        let with = |words: Vec<String>| {
            let mut settings = nemesis.settings.clone();
            settings.set(&name, Value::Words(words));
            settings
        };
        let count = words.len();
        words.retain(|word| strikes(&with(vec![word.clone()]).with_defaults(entry.parameters)));
        if words.is_empty() {
            return None;
        } else if words.len() < count {
            nemesis.settings = with(words);
        }
    }
    strikes(&nemesis.settings.with_defaults(entry.parameters)).then_some(nemesis)
}

/// The view of a cluster without faults. A flag with several values has its first.
fn healthy(members: usize, spares: usize, flags: &[Flag]) -> View {
    let hosts = members + spares;
    let flags =
        flags.iter().filter_map(|flag| Some((flag.name.clone(), flag.choices.first()?.clone())));
    let flags: Vec<(String, String)> = flags.collect();
    View {
        names: (1..=hosts).map(|number| format!("n{number}")).collect(),
        configured: (0..members).map(MemberIndex).collect(),
        healthy: (0..members).map(MemberIndex).collect(),
        leader: Some(MemberIndex(0)),
        voters: members,
        spare: (members..hosts).map(MemberIndex).collect(),
        sees_messages: true,
        flags: vec![flags; hosts],
        ..View::default()
    }
}

#[cfg(test)]
mod tests {
    use detsim_language::ast::Statement;

    use super::*;
    use crate::run::Registry;

    fn left_of(line: &str, members: usize) -> Option<String> {
        let script =
            Registry::BUILT_IN.parse("", &format!("cluster n1\nnemesis {line}\nrun 1s")).unwrap();
        let Statement::Nemesis(nemesis) = script.statements().nth(1).unwrap() else { panic!() };
        feasible(nemesis.clone(), members, 0, &[]).map(|it| Statement::Nemesis(it).to_string())
    }

    #[test]
    fn choices_without_a_target_are_dropped() {
        assert_eq!(left_of("partition", 1), None);
        assert_eq!(left_of("rot", 2), None);
        assert_eq!(left_of("narrow targets=all", 3), None);
        assert_eq!(left_of("rot", 3).unwrap(), "nemesis rot");
        assert_eq!(
            left_of("kill targets=minority,follower,all", 2).unwrap(),
            "nemesis kill targets=follower,all"
        );
    }
}
