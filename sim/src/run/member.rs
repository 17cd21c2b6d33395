//! What the runner knows of a member: how it was started, what was done to it, and whether its disk
//! still holds everything that it has promised.

use detsim_reports::record::Time;

use super::active_faults::{ActiveFault, ActiveFaults};
use crate::fault::{DiskFault, Trap};
use crate::language::ast::Flag;
use crate::world::{Launch, World};

/// Its part in the cluster's configuration, as far as the script has made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Votes.
    Voter,
    /// Does not vote yet.
    Learner,
    /// Was not added yet.
    Outside,
    /// Was removed.
    Removed,
}

/// Why a member's next exit is not its own fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedExit {
    /// None: it is.
    None,
    /// Its disk failed: it must stop, and may be started again.
    DiskFailed,
    /// Its disk was full under this process, which may be about to end of that.
    DiskWasFull,
    /// Its log was damaged: it must not start.
    LogDamaged,
    /// Its database or a snapshot was damaged: it must not start, or has everything.
    FilesDamaged,
}

/// A member.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// The cluster's and its own flags, drawn.
    pub flags: Vec<(String, String)>,
    /// How it was started last.
    pub launch: Option<Launch>,
    /// Its process runs, as far as events have told.
    pub is_up: bool,
    /// It was asked to stop.
    pub is_stopping: bool,
    /// To be started with this as soon as its process has ended.
    pub restart: Option<Launch>,
    /// A fault took it down, and healing brings it back.
    pub is_downed: bool,
    /// The moment to come at which it is to be killed.
    pub trap: Option<Trap>,
    /// Its disk holds everything that it has promised.
    pub is_intact: bool,
    /// The next power loss takes some of that away.
    pub loses_synced_on_power_loss: bool,
    /// An earlier content of its disk is kept, to be put back.
    pub is_remembered: bool,
    /// When its process was started last.
    pub started: Time,
    /// When its log was damaged last.
    pub damaged: Time,
    /// Its disk is empty: its next start decides which cluster it belongs to.
    pub is_blank: bool,
    /// It was added again since its last start: what it starts as is another member.
    pub has_new_identity: bool,
    /// It begins as a new member and has not served yet: it may wait long for members that do not
    /// answer, and until then it is nobody to count on.
    pub is_joining: bool,
    /// Its removal was asked for.
    pub is_leaving: bool,
    /// Why its next exit is not its own fault.
    pub excuse: ExpectedExit,
    /// Its last exit by itself since its last start: a place in the history's list.
    pub exit: Option<usize>,
    /// Its part in the configuration.
    pub role: Role,
    /// What the cluster calls it, as far as an answer has told.
    pub identity: Option<u64>,
    /// Which of the run's clusters it belongs to: 0 is the first.
    pub era: usize,
    /// The one that added it last, and to which it belongs from its next start on.
    pub added_to: usize,
}

impl Member {
    /// A host with an empty disk.
    pub fn new(name: &str, flags: Vec<(String, String)>, role: Role) -> Member {
        Member {
            name: name.to_owned(),
            flags,
            launch: None,
            is_up: false,
            is_stopping: false,
            restart: None,
            is_downed: false,
            trap: None,
            is_intact: true,
            loses_synced_on_power_loss: false,
            is_remembered: false,
            started: Time::ZERO,
            damaged: Time::ZERO,
            is_blank: true,
            has_new_identity: false,
            is_joining: false,
            is_leaving: false,
            excuse: ExpectedExit::None,
            exit: None,
            role,
            identity: None,
            era: 0,
            added_to: 0,
        }
    }

    /// It ended by itself after its removal was asked for: nothing is left to stop or to kill.
    pub fn has_left(&self) -> bool {
        !self.is_up && self.is_leaving && self.exit.is_some()
    }

    /// It has lost what it promised, or will with its power, and counts as failed for good.
    pub fn is_lost(&self) -> bool {
        !self.is_intact || self.loses_synced_on_power_loss
    }

    /// A fault in time may do this to its disk: what is damaged for good is damaged once, and a
    /// disk is rolled back only under a process that has ended.
    pub fn is_eligible_for(&self, fault: &DiskFault) -> bool {
        match fault {
            DiskFault::RollBack | DiskFault::Lose(_) | DiskFault::Harm(_) => {
                !self.is_up && !self.is_lost()
            }
            DiskFault::Rot | DiskFault::CorruptLogMiddle | DiskFault::TearLogTail => {
                !self.is_up && self.is_intact
            }
            DiskFault::ReadError => !self.is_up,
            _ => true,
        }
    }

    /// A fault in time may start it: what it would start as keeps its promises, or refuses.
    pub fn may_start(&self, wipe: bool) -> bool {
        let is_new = self.has_new_identity;
        let keeps = self.is_intact
            || matches!(self.excuse, ExpectedExit::LogDamaged | ExpectedExit::FilesDamaged);
        self.is_inside() && (if wipe { is_new } else { !is_new && keeps })
    }

    /// Its disk does again what it should, and nothing that was to fail has failed.
    pub fn disk_recovers(&mut self, faults: &ActiveFaults, place: usize) {
        let was_impaired = faults.has_any(place, ActiveFault::impairs_disk);
        if was_impaired && self.is_up && self.excuse == ExpectedExit::DiskFailed {
            let was_full = faults.has(place, ActiveFault::Full);
            self.excuse = if was_full { ExpectedExit::DiskWasFull } else { ExpectedExit::None };
        }
        if faults.has_any(place, ActiveFault::fails_next_write) && self.is_up {
            self.excuse = ExpectedExit::None;
            self.loses_synced_on_power_loss = false;
        }
        // What was promised falsely is made good.
        if faults.has_any(place, ActiveFault::is_lie) {
            self.loses_synced_on_power_loss = false;
        }
    }

    /// The cluster to which it will belong when it starts now.
    pub fn next_era(&self) -> usize {
        if self.has_new_identity { self.added_to } else { self.era }
    }

    /// It is in the configuration.
    pub fn is_inside(&self) -> bool {
        matches!(self.role, Role::Voter | Role::Learner)
    }

    /// The flags of its last start, to start it on what its disk holds.
    pub fn relaunch(&self) -> Launch {
        let mut launch = self.launch.clone().unwrap_or_default();
        launch.wipe = false;
        launch.flags.retain(|(name, _)| name != "force-new-cluster");
        launch
    }
}

/// How to start a member: defaults that follow from its place, then the flags of the cluster and
/// its own, then those of the statement. Later ones replace earlier ones.
pub fn launch(
    world: &dyn World,
    members: &[Member],
    place: usize,
    extra: &[Flag],
    wipe: bool,
) -> Launch {
    let member = &members[place];
    let initial: Vec<String> = members
        .iter()
        .enumerate()
        .filter(|(other, it)| {
            *other == place || it.is_inside() && it.next_era() == member.next_era()
        })
        .map(|(other, member)| format!("{}={}", member.name, world.peer_url(other)))
        .collect();
    let own = |name: &str, value: String| (name.to_owned(), value);
    let mut flags = vec![
        own("name", member.name.clone()),
        own("data-dir", "data".to_owned()),
        own("listen-peer-urls", world.peer_url(place)),
        own("initial-advertise-peer-urls", world.peer_url(place)),
        own("listen-client-urls", world.client_url(place)),
        own("advertise-client-urls", world.client_url(place)),
        own("initial-cluster", initial.join(",")),
    ];
    let given = extra.iter().map(|flag| (flag.name.clone(), flag.choices.concat()));
    for (name, value) in member.flags.iter().cloned().chain(given) {
        let value = expand(world, members, &value);
        match flags.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => flags.push((name, value)),
        }
    }
    Launch { flags, wipe }
}

/// Puts addresses in the place of `${n1.peer}` and `${n1.client}`.
pub fn expand(world: &dyn World, members: &[Member], text: &str) -> String {
    let mut expanded = text.to_owned();
    for (place, member) in members.iter().enumerate() {
        expanded = expanded
            .replace(&format!("${{{}.peer}}", member.name), &world.peer_url(place))
            .replace(&format!("${{{}.client}}", member.name), &world.client_url(place));
    }
    expanded
}
