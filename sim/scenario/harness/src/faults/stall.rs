//! Thread stalls: individual threads of a real server are delayed, which makes races more likely to
//! show.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::ast::{Action, Targets};
use detsim_language::capability::Capability;
use detsim_language::fault::{Fault, FaultEffect, Stall, StallSites};
use detsim_language::value::ValueType::Count;
use detsim_language::value::{Parameter, Settings, ValueType};
use detsim_record::{FaultKind, MemberIndex};
use detsim_world::WorldError;

use super::Kind;
use super::injection::Injection;
use super::nemesis::{Aim, EVERY, FOR, Nemesis, TARGETS, choice, parameter};
use crate::cluster::Control;
use crate::cluster::active_faults::ActiveFault;

/// A salt selects a random sample of code locations. This bound gives enough distinct samples, and
/// keeps the number short in a plan.
const SALTS: u64 = 1_000_000;

const STALLED: ActiveFault = ActiveFault::lasting(FaultKind::Stall, &[FaultEffect::ThreadStalled]);

pub const KIND: Kind = Kind {
    nemeses: &[STALL],
    heal,
    // A smaller number in these settings would give more stalls or different ones, not a simpler
    // run.
    unshrinkable: &[
        "one-in=",
        "call-sites=",
        "functions=",
        "lines=",
        "unlocks=",
        "salt=",
        "places=",
    ],
    ..Kind::DEFAULT
};

const SITES: &[&str] = &["all", "call-sites", "functions", "lines", "unlocks"];

// The following defaults are chosen values. A test compares them with the parameters' help.

/// The defaults of `sample=`: one code location in this many can stall.
const CALL_SITES_SAMPLE: u32 = 10;
const FUNCTIONS_SAMPLE: u32 = 30;
/// A server has far fewer unlocks than lines, so this many times as large a share is sampled.
const UNLOCKS_FACTOR: u32 = 8;

/// The defaults of `one-in=`: a thread stalls once in this many passes through a location.
const USUAL_PASSES: u32 = 4;
const ALL_SITES_PASSES: u32 = 300;
const LINES_PASSES: u32 = 1;

/// The defaults of `longest=`.
const USUAL_LONGEST_MS: u64 = 5;
const FUNCTIONS_LONGEST_MS: u64 = 20;

/// For stalls at lines, pairs of `longest=` in milliseconds and the `sample=` that suits it. The
/// stalls are long enough for another request, for a few syncs, and for etcd's periodic database
/// commit.
const AT_LINES: [(u64, u32); 3] = [(4, 16), (30, 48), (250, 160)];

const STALL: Nemesis = Nemesis::new("stall", "single threads of a real server are delayed")
    .takes(&[
        Parameter { default: "one,all", ..TARGETS },
        choice(
            "sites",
            SITES,
            "all,call-sites,functions",
            "the code locations at which threads can stall",
        ),
        parameter(
            "within",
            ValueType::Text,
            "",
            "instead of `sites`: all lines of the functions whose full name ends with this, or of \
             a package or type such as `(*lessor).`",
        ),
        parameter(
            "sample",
            Count,
            "",
            "one code location in this many can stall (default: 10; 30 for `functions`; random \
             for `lines` and `unlocks`); ignored with `all` and with `within`",
        ),
        parameter(
            "one-in",
            Count,
            "",
            "a thread stalls once in this many passes through such a location (default: 4; 300 for \
             `all`; 1 for `lines` and `unlocks`)",
        ),
        parameter(
            "longest",
            ValueType::Duration,
            "",
            "longest stall (default: 5ms; 20ms for `functions`; random up to 250ms for `lines`, \
             `unlocks` and `within`)",
        ),
        Parameter { default: "10ms..500ms", ..EVERY },
        Parameter { default: "3s..15s", ..FOR },
    ])
    .needs(&[Capability::Stalls])
    .draws(Aim::Members, |strike| {
        let begin = Action::Stall(strike.targets(), Some(draw(strike.settings, strike.stream)));
        strike.between(begin, Action::Stall(strike.targets(), None))
    });

/// Chooses where threads stall. The fewer locations are chosen, the more often a thread stalls at
/// each.
fn draw(settings: &Settings, stream: &mut Stream) -> Stall {
    let given = |name| settings.number(name).map(|count| count.clamp(1, u32::MAX.into()) as u32);
    let sample = given("sample");
    let salt = stream.below(SALTS);
    // The salt is random, so it also picks the row. Another draw would change each seed's run.
    let (lines_longest_ms, lines_sample) = AT_LINES[salt as usize % AT_LINES.len()];
    let within = settings.text("within").unwrap_or_default();
    let (sites, passes, longest_ms) = match stream.pick(settings.words("sites")).as_str() {
        // `within=` overrides the word that was drawn.
        _ if !within.is_empty() => {
            (StallSites::Within(within.to_owned()), USUAL_PASSES, lines_longest_ms)
        }
        "all" => (StallSites::All, ALL_SITES_PASSES, USUAL_LONGEST_MS),
        "call-sites" => {
            let sites = StallSites::Sample { one_in: sample.unwrap_or(CALL_SITES_SAMPLE), salt };
            (sites, USUAL_PASSES, USUAL_LONGEST_MS)
        }
        "functions" => {
            let sites = StallSites::Functions { one_in: sample.unwrap_or(FUNCTIONS_SAMPLE), salt };
            (sites, USUAL_PASSES, FUNCTIONS_LONGEST_MS)
        }
        "lines" => {
            let sites = StallSites::Lines { one_in: sample.unwrap_or(lines_sample), salt };
            (sites, LINES_PASSES, lines_longest_ms)
        }
        "unlocks" => {
            let sites = StallSites::Unlocks {
                one_in: sample.unwrap_or(lines_sample / UNLOCKS_FACTOR),
                salt,
            };
            (sites, LINES_PASSES, lines_longest_ms)
        }
        other => unreachable!("`{other}` is not in `SITES`"),
    };
    let longest = settings.duration("longest").unwrap_or(Duration::from_millis(longest_ms));
    // The plan's `stall` statement must parse, and does not accept `longest=0s`.
    let longest = longest.max(Duration::from_nanos(1));
    Stall { sites, one_in: given("one-in").unwrap_or(passes), longest, shortest: Duration::ZERO }
}

/// Implements the statement `stall TARGETS ...`. If `stall` is `None`, it ends the fault.
pub fn stall<'a>(targets: &'a mut Targets, stall: Option<&'a Stall>) -> Injection<'a> {
    let given = Action::Stall(targets.clone(), stall.cloned());
    let injection = Injection::on_members(targets, move |control, member| {
        control.world.inject(Fault::Stall(member, stall.cloned()))?;
        // The member may never call a function that the scenario names. The run gets a remark in
        // that case.
        let is_named = |stall: &Stall| {
            matches!(
                stall.sites,
                StallSites::Named(_) | StallSites::Within(_) | StallSites::Places(_)
            )
        };
        if stall.is_some_and(is_named) {
            control.omissions.named_stalls.push((member, given.clone()));
        }
        match stall {
            Some(_) => control.begin_member_fault(STALLED, member),
            None => control.end_member_fault(STALLED, member),
        }
        Ok(true)
    });
    injection.called(stall.map(|_| "thread stall"))
}

fn heal(control: &mut Control<'_>, member: MemberIndex) -> Result<(), WorldError> {
    if control.cluster.faults.has(member, STALLED) {
        control.world.inject(Fault::Stall(member, None))?;
        control.end_member_fault(STALLED, member);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::nemesis::KINDS;

    #[test]
    fn the_help_names_the_defaults() {
        let entry = KINDS.iter().find(|entry| entry.name == "stall").expect("it is built in");
        let (most_ms, _) = AT_LINES[AT_LINES.len() - 1];
        for expected in [
            format!("default: {CALL_SITES_SAMPLE}; {FUNCTIONS_SAMPLE} for `functions`"),
            format!("default: {USUAL_PASSES}; {ALL_SITES_PASSES} for `all`; {LINES_PASSES} for"),
            format!("default: {USUAL_LONGEST_MS}ms; {FUNCTIONS_LONGEST_MS}ms for `functions`"),
            format!("up to {most_ms}ms"),
        ] {
            assert!(entry.parameters.iter().any(|it| it.meaning.contains(&expected)), "{expected}");
        }
    }
}
