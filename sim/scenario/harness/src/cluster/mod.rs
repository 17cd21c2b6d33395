//! The harness' model of the cluster under test. [`Cluster`] is the state. [`Control`] applies a
//! change to the world, the state and the history together. No time passes in this module.

pub mod active_faults;
pub mod certificates;
mod configuration;
mod control;
mod directories;
pub mod generations;
pub(crate) mod hardware;
mod kubernetes;
pub mod launch;
pub mod member;
mod names;
mod processes;
mod services;
pub(crate) mod settings;
mod sidecars;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::{Index, IndexMut};
use std::time::Duration;

use detsim_language::ast::Target;
use detsim_language::fault::{End, FaultEffect, LinkQuality};
use detsim_record::{FaultKind, MemberIndex, PerMember, Time};
use detsim_spec::defects::Defect;
use detsim_world::host_address;
use litemap::LiteMap;

use self::active_faults::{ActiveFault, ActiveFaults, Impairs};
use self::certificates::Certificates;
use self::generations::Generations;
use self::member::{Join, Member};
use crate::stop::Stop;

pub use self::control::{Control, Source};

/// The hosts of a run and their faults. Indexing it gives a host.
#[derive(Debug, Default)]
pub struct Cluster {
    pub members: Vec<Member>,
    /// How many members the cluster began with.
    pub founders: usize,
    /// Whether a first start has overridden the bootstrap flags, so that the tracked roles may be
    /// wrong.
    pub has_other_bootstrap: bool,
    /// Whether a membership change has an unknown outcome, so that the tracked roles may be wrong.
    /// A linearizable member list resolves this.
    pub has_unresolved_change: bool,
    /// When the runner last learned of a membership change. A member list that was requested earlier
    /// may lack that change.
    pub reconfigured: Time,
    pub generations: Generations,
    pub faults: ActiveFaults,
    /// Whether any fault has been injected.
    pub was_disturbed: bool,
    /// Whether `intercept` has been used since the last `heal`.
    pub is_intercepted: bool,
    /// When a statement, and not an `at` line or a nemesis, last injected a fault.
    pub last_scripted_fault: Option<Time>,
    /// The links whose quality without faults differs from the world's default.
    pub usual_links: LiteMap<(End, End), LinkQuality>,
    /// The address of each host name.
    pub addresses: BTreeMap<String, IpAddr>,
    /// The hosts that will be restarted after a crash point or an exit, each with the time of its
    /// restart.
    pub returning: Vec<(Time, MemberIndex)>,
    /// The value of `option recovery=`.
    pub recovery: Duration,
    /// Extra recovery time for joins and snapshot transfers that were under way at the last `heal`.
    pub recovery_delay: Duration,
    /// The known bugs of the servers that the runner works around, because the scenario does not
    /// ask to reproduce them.
    pub avoided: Vec<&'static Defect>,
    /// Sentences for the user about what the runner did for the servers without being asked.
    pub workarounds: BTreeSet<String>,
    /// Whether the scenario has `option translate-flags`.
    pub translates_flags: bool,
    /// Whether the connections of simulated members carry encoded bytes instead of typed messages.
    pub has_bytes: bool,
    /// See `Options::allows_forced_loss`.
    pub allows_forced_loss: bool,
    pub certificates: Certificates,
}

impl Index<MemberIndex> for Cluster {
    type Output = Member;

    fn index(&self, index: MemberIndex) -> &Member {
        &self.members[index]
    }
}

impl IndexMut<MemberIndex> for Cluster {
    fn index_mut(&mut self, index: MemberIndex) -> &mut Member {
        &mut self.members[index]
    }
}

impl Cluster {
    /// The hosts that satisfy a predicate, in ascending order.
    pub fn select(&self, predicate: impl Fn(&Member) -> bool) -> Vec<MemberIndex> {
        self.members.indices().filter(|index| predicate(&self[*index])).collect()
    }

    /// The hosts of applications.
    pub fn apps(&self) -> Vec<MemberIndex> {
        self.select(Member::is_app)
    }

    /// The hosts of etcd members, including members that are in no cluster.
    pub fn servers(&self) -> Vec<MemberIndex> {
        self.select(|host| !host.is_app())
    }

    /// Whether any member or application has been started.
    pub fn has_started(&self) -> bool {
        self.members.iter().any(|host| host.launch.is_some())
    }

    /// Resolves a member name or a name bound by `let`.
    pub fn index_of(&self, name: &str) -> Result<MemberIndex, Stop> {
        self.members.index_where(|member| member.names().any(|known| known == name)).ok_or_else(
            || {
                Stop::Harness(format!(
                    "this run's cluster has no member or application named {name}"
                ))
            },
        )
    }

    /// The application that serves etcd's API to the scenario's clients, if there is one.
    pub fn store(&self) -> Option<MemberIndex> {
        self.members.index_where(|host| host.is_app_with("store"))
    }

    /// The address of a host.
    pub fn address_of(&self, member: MemberIndex) -> IpAddr {
        self[member].address.unwrap_or_else(|| host_address(member))
    }

    /// The target that names a host.
    pub fn name_of(&self, member: MemberIndex) -> Target {
        Target::Name(self[member].name.clone())
    }

    /// Targets that name these members.
    pub fn named(&self, members: &[MemberIndex]) -> Vec<Target> {
        members.iter().map(|member| self.name_of(*member)).collect()
    }

    /// Whether a member's process is paused.
    pub fn is_paused(&self, member: MemberIndex) -> bool {
        self.faults.has_any(member, |fault| fault.kind == FaultKind::Pause)
    }

    /// Whether a member is running and not paused.
    pub fn is_awake(&self, member: MemberIndex) -> bool {
        self[member].is_up() && !self.is_paused(member)
    }

    /// Whether a member is awake, is not stopping, and has an unimpaired disk.
    pub fn is_healthy(&self, member: MemberIndex) -> bool {
        self.is_working(member)
            && !self.faults.has_any(member, |fault| fault.impairs == Impairs::Disk)
    }

    /// Whether a member is awake, is not stopping, and has a disk that is at worst slow.
    pub fn is_working(&self, member: MemberIndex) -> bool {
        let is_broken = |fault: ActiveFault| {
            let is_only_slow = fault.effects == [FaultEffect::OperationSlowed];
            fault.impairs == Impairs::Disk && !is_only_slow
        };
        self.is_awake(member)
            && !self[member].is_stopping()
            && !self.faults.has_any(member, is_broken)
    }

    /// Whether a member is healthy, has not lost and will not lose synced data, and has finished
    /// joining.
    pub fn is_reliable(&self, index: MemberIndex) -> bool {
        let member = &self[index];
        let is_new = member.membership.join != Join::Joined;
        self.is_healthy(index) && !member.has_failed_permanently() && !is_new
    }
}
