//! The kinds of faults, one in each file. A file defines how its statements are injected and named
//! ([`Injection`]), and how the fault is generated, healed and shrunk ([`Kind`]).
//! `docs/extending.md` walks through an example.

pub mod application;
mod certificate;
mod clock;
mod connection;
pub mod crash_point;
pub mod damage;
mod disk;
mod follow_up;
mod heal;
pub mod injection;
pub mod interception;
mod kill;
mod link;
pub mod nemesis;
mod partition;
mod pause;
mod power_loss;
mod processor;
mod request;
mod resolve;
mod restart;
mod stall;

use detsim_language::ast::{Action, Targets};
use detsim_record::MemberIndex;
use detsim_world::WorldError;

use self::injection::Injection;
use self::nemesis::Nemesis;
pub use self::request::MEMBERSHIP;
use crate::cluster::Control;

/// All kinds, in the order in which `heal` ends them. A process is restarted after the other faults
/// of its host have ended.
const ALL: &[Kind] = &[
    partition::KIND,
    link::KIND,
    connection::KIND,
    resolve::KIND,
    interception::KIND,
    certificate::KIND,
    disk::KIND,
    damage::KIND,
    clock::KIND,
    processor::KIND,
    stall::KIND,
    crash_point::KIND,
    pause::KIND,
    kill::KIND,
    power_loss::KIND,
    restart::KIND,
    request::KIND,
    follow_up::KIND,
    application::KIND,
];

/// How an action is performed. The runner writes the resolved targets back into the action.
pub fn injection_of(action: &mut Action) -> Injection<'_> {
    match action {
        Action::Ask(operation) => request::ask(operation),
        Action::Clock(targets, fault) => clock::clock(targets, *fault),
        Action::CopyDisk { from, to } => damage::copy_disk(to, from),
        Action::Cores(targets, cores) => processor::cores(targets, *cores),
        Action::Partition(sides, class) => partition::partition(sides, *class),
        Action::Disk(targets, fault) => disk::disk(targets, fault),
        Action::Expire(targets, which) => certificate::expire(targets, which),
        Action::HalfOpen(sides) => connection::half_open(sides),
        Action::Heal(None) => heal::heal(),
        Action::Heal(Some(sides)) => partition::heal(sides),
        Action::Intercept(targets, how) => interception::intercept(targets, how),
        Action::Kill(targets) => kill::kill(targets),
        Action::KillAt(targets, point) => crash_point::kill_at(targets, *point),
        Action::Link(sides, settings) => link::link(sides, settings),
        Action::Pause(targets) => pause::pause(targets),
        Action::PowerLoss(targets) => power_loss::power_loss(targets),
        Action::Processor(targets, step) => processor::processor(targets, *step),
        Action::Renew(targets, how) => certificate::renew(targets, how),
        Action::Reset(sides) => connection::reset(sides),
        Action::Resolve(name, address) => resolve::resolve(name, address),
        Action::Restart(start) => restart::restart(start),
        Action::Resume(targets) => pause::resume(targets),
        Action::Stall(targets, threads) => stall::stall(targets, threads.as_ref()),
        Action::Start(start) => restart::start(start),
        Action::Stop(targets) => restart::stop(targets),
        Action::UsualDisk(targets, model) => disk::usual(targets, model),
    }
}

/// A kind of fault.
pub struct Kind {
    /// The nemeses that generate this kind of fault.
    nemeses: &'static [Nemesis],
    /// Ends the fault in the network, if it is active.
    heal_network: fn(&mut Control<'_>) -> Result<(), WorldError>,
    /// Ends the fault on one host, if it is active.
    heal: fn(&mut Control<'_>, MemberIndex) -> Result<(), WorldError>,
    /// The settings of the fault's statements that shrinking must not change.
    unshrinkable: &'static [&'static str],
}

impl Kind {
    const DEFAULT: Kind =
        Kind { nemeses: &[], heal_network: |_| Ok(()), heal: |_, _| Ok(()), unshrinkable: &[] };
}

/// The faults that an action injects, for a summary. Each is a singular noun such as `disk wipe`,
/// with the members that it hits. A repair injects none.
pub fn faults_of(action: &Action) -> Vec<(String, Targets)> {
    injection_of(&mut action.clone()).names
}

/// Whether a word of a statement, such as `salt=7`, is a setting that must not be shrunk.
pub fn is_unshrinkable(word: &str) -> bool {
    ALL.iter().flat_map(|kind| kind.unshrinkable).any(|setting| word.starts_with(setting))
}
