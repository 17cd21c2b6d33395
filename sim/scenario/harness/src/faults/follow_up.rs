//! Nemeses that follow one fault with another, so that the cluster comes to depend on a member that
//! has just recovered. Otherwise a healthy majority would hide that member's mistakes.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::ast::{Action, Request};
use detsim_language::capability::Capability;
use detsim_language::value::Parameter;
use detsim_record::MemberIndex;

use super::Kind;
use super::application::partition_and_reset;
use super::crash_point::POWER;
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, Parts, Strike, TARGETS, choice};
use super::request::sent;

pub const KIND: Kind = Kind { nemeses: NEMESES, ..Kind::DEFAULT };

/// How long a member takes to dial its peers again and to install a small snapshot.
const CATCH_UP_MIN: Duration = Duration::from_millis(50);
const CATCH_UP_MAX: Duration = Duration::from_millis(600);
/// How long a crashed member stays down.
const DOWN: Duration = Duration::from_millis(20);

const THEN: Parameter = choice(
    "then",
    &["nothing", "lead", "crash", "quorum"],
    "nothing,lead,crash,quorum",
    "the member then becomes leader, crashes, or crashes and is needed for the quorum",
);
const HALF_POWER: Parameter = Parameter { default: "50%", ..POWER };
const NEEDS: &[Capability] = &[Capability::LinkFaults, Capability::PowerLoss];

const NEMESES: &[Nemesis] = &[
    Nemesis::new("catch-up", "a member is partitioned, catches up, and is then relied on")
        .takes(&[TARGETS, THEN, HALF_POWER, EVERY, FOR])
        .needs(NEEDS)
        .draws(Aim::PeerLinks, catch_up),
    Nemesis::new(
        "quorum-shift",
        "one minimal quorum replaces another, and the member in both crashes",
    )
    .takes(&[TARGETS, HALF_POWER, EVERY, FOR])
    .needs(NEEDS)
    .draws(Aim::PeerLinks, quorum_shift),
];

/// Chooses one member as the target. Returns two disjoint groups of the other members, each as
/// large as a minority can be. Returns `None` if the cluster is too small.
fn choose_target_and_minorities(strike: &mut Strike<'_>) -> Option<[Vec<MemberIndex>; 2]> {
    strike.members = strike.view.targets(strike.settings, strike.stream);
    let mut others = strike.view.others(&strike.members);
    strike.stream.shuffle(&mut others);
    let size = others.len() / 2;
    if strike.members.len() != 1 || size == 0 {
        return None;
    }
    Some([others[..size].to_vec(), others[size..2 * size].to_vec()])
}

/// Partitions members from the others for the fault's duration, from the offset `from` on. The
/// final reset discards the messages that TCP has buffered for them, which would let them catch up
/// without a snapshot.
fn isolate(strike: &Strike<'_>, members: &[MemberIndex], from: Duration) -> Parts {
    let until = from + strike.lasts;
    partition_and_reset(&strike.view.links_of(members), from, until, until)
}

fn crash(strike: &mut Strike<'_>, at: Duration) -> Parts {
    let crash = if strike.chance("power") { Action::PowerLoss } else { Action::Kill };
    vec![(at, crash(strike.targets())), (at + DOWN, strike.start())]
}

fn catch_up(strike: &mut Strike<'_>) -> Parts {
    let Some([minority, _]) = choose_target_and_minorities(strike) else { return Vec::new() };
    let at = strike.lasts + strike.stream.duration(CATCH_UP_MIN, CATCH_UP_MAX);
    let then = match strike.word("then") {
        "lead" => vec![(at, sent(Request::MoveLeader { to: strike.targets().remove(0) }))],
        "crash" => crash(strike, at),
        "quorum" => [crash(strike, at), isolate(strike, &minority, at)].concat(),
        "nothing" => Vec::new(),
        other => unreachable!("`{other}` is not in `THEN`"),
    };
    [isolate(strike, &strike.members, NOW), then].concat()
}

/// Isolates one minority and then another. Entries that the first quorum has committed reach the
/// second quorum only through the disk of the member that crashes in between.
fn quorum_shift(strike: &mut Strike<'_>) -> Parts {
    let Some([first, second]) = choose_target_and_minorities(strike) else { return Vec::new() };
    [
        isolate(strike, &first, NOW),
        crash(strike, strike.lasts),
        isolate(strike, &second, strike.lasts),
    ]
    .concat()
}
