//! The runner's state for a member: how it was started, which faults it suffered, and whether its
//! disk still holds all synced data.

use detsim_language::apps::{self, ENDPOINTS};
use detsim_language::ast::Flag;
use detsim_language::fault::{CrashPoint, DiskFault};
use detsim_language::flags::OWN_NAME;
use detsim_language::value::Settings;
use detsim_record::{ExitCause, MemberIndex, PerMember, Time};

use super::faults::active_faults::{ActiveFault, ActiveFaults};
use crate::world::{Launch, Program, World};

/// A member's role in the configuration, as tracked by the runner.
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

/// Damage that a starting member can detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// To its log: it must not start.
    Log,
    /// To its database or a snapshot: it must refuse to start or recover all its data.
    Files,
}

/// A member.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// The names that `let` has bound to it, and not to another member since.
    pub aliases: Vec<String>,
    /// The cluster's flags and its own, with random choices resolved.
    pub flags: Vec<(String, String)>,
    /// The settings of its `app` statement, if the host runs an application and no member.
    pub app: Option<Settings>,
    /// Its application was ended with the workloads.
    pub is_ended: bool,
    /// Its most recent launch.
    pub launch: Option<Launch>,
    /// Its process is running, according to the events so far.
    pub is_up: bool,
    /// It was asked to stop.
    pub is_stopping: bool,
    /// The launch to restart it with as soon as its process exits.
    pub restart: Option<Launch>,
    /// A fault took it down, and healing brings it back.
    pub is_downed: bool,
    /// Its disk was healed after an error, over which its current process may still exit.
    pub is_healed: bool,
    /// Its pending kill.
    pub crash_point: Option<CrashPoint>,
    /// Its disk holds all the data it has synced.
    pub is_intact: bool,
    /// The next power loss will lose synced data.
    pub loses_synced_on_power_loss: bool,
    /// Its disk's content was saved for a rollback.
    pub is_remembered: bool,
    /// When its process was started last.
    pub started: Time,
    /// When its log was damaged last.
    pub damaged: Time,
    /// Its disk is empty: its next start decides which cluster it belongs to.
    pub is_blank: bool,
    /// It was added since its last start, so it will start with a new member id.
    pub has_new_identity: bool,
    /// It started as a new member and is not ready yet. It may wait a long time for unreachable
    /// peers, so it cannot be counted on.
    pub is_joining: bool,
    /// Its removal was requested.
    pub is_leaving: bool,
    /// The damage to its files, if any.
    pub damage: Option<Damage>,
    /// The errors that its disk has for its current process, including those still to come.
    pub disk_errors: Vec<DiskFault>,
    /// The index in `History::exits` of its exit, if it exited on its own since its last start.
    pub exit: Option<usize>,
    /// Its role in the configuration.
    pub role: Role,
    /// Its member id, once a response has revealed it.
    pub identity: Option<u64>,
    /// Which of the run's clusters it belongs to: 0 is the first.
    pub generation: usize,
    /// The cluster that last added it, which it joins at its next start.
    pub added_to: usize,
}

impl Member {
    /// A host with an empty disk.
    pub fn new(name: &str, flags: Vec<(String, String)>, role: Role) -> Member {
        Member {
            name: name.to_owned(),
            aliases: Vec::new(),
            flags,
            app: None,
            is_ended: false,
            launch: None,
            is_up: false,
            is_stopping: false,
            restart: None,
            is_downed: false,
            is_healed: false,
            crash_point: None,
            is_intact: true,
            loses_synced_on_power_loss: false,
            is_remembered: false,
            started: Time::ZERO,
            damaged: Time::ZERO,
            is_blank: true,
            has_new_identity: false,
            is_joining: false,
            is_leaving: false,
            damage: None,
            disk_errors: Vec::new(),
            exit: None,
            role,
            identity: None,
            generation: 0,
            added_to: 0,
        }
    }

    /// Whether the host is an application's.
    pub fn is_app(&self) -> bool {
        self.app.is_some()
    }

    /// Its name and its aliases.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }

    /// Whether it exited after its removal was requested, leaving nothing to stop or kill.
    pub fn has_left(&self) -> bool {
        !self.is_up && self.is_leaving && self.exit.is_some()
    }

    /// Whether it counts as permanently failed: it has lost synced data, or will at a power loss.
    pub fn has_failed_permanently(&self) -> bool {
        !self.is_intact || self.loses_synced_on_power_loss
    }

    /// Whether a scheduled fault may do this to the disk. Permanent damage, including a rollback,
    /// is inflicted only once, and only while the member is down.
    pub fn is_eligible_for(&self, fault: &DiskFault) -> bool {
        match fault {
            DiskFault::RollBack | DiskFault::Lose(_) | DiskFault::FileDamage(_) => {
                !self.is_up && !self.has_failed_permanently()
            }
            DiskFault::Rot | DiskFault::CorruptLogMiddle | DiskFault::TearLogTail => {
                !self.is_up && self.is_intact
            }
            DiskFault::ReadError => !self.is_up,
            _ => true,
        }
    }

    /// Whether a scheduled fault may start the member: it is new, intact, or detectably damaged.
    pub fn may_start(&self, wipe: bool) -> bool {
        let is_new = self.has_new_identity;
        let keeps = self.is_intact || self.damage.is_some();
        self.is_app()
            || self.is_in_configuration() && (if wipe { is_new } else { !is_new && keeps })
    }

    /// Updates the member for a disk recovery, which cancels injected errors that have not fired.
    pub fn disk_recovers(&mut self, faults: &ActiveFaults, member: MemberIndex) {
        if faults.has_any(member, ActiveFault::fails_next_write) && self.is_up {
            self.loses_synced_on_power_loss = false;
        }
        // Recovery makes the data of faked syncs durable.
        if faults.has_any(member, ActiveFault::is_lie) {
            self.loses_synced_on_power_loss = false;
        }
    }

    /// Forgets the disk errors that are still `pending`: they have not occurred.
    pub fn forget_errors(&mut self, pending: &[DiskFault]) {
        for error in pending {
            if let Some(last) = self.disk_errors.iter().rposition(|it| it == error) {
                self.disk_errors.remove(last);
            }
        }
    }

    /// What its disk has done that may make its current process exit.
    pub fn disk_causes(&self) -> Vec<ExitCause> {
        let errors = self.disk_errors.iter().map(|error| match error {
            DiskFault::Full => ExitCause::NoSpace,
            DiskFault::ReadOnly => ExitCause::ReadOnly,
            _ => ExitCause::IoError,
        });
        let has_started_damaged = self.damage.is_some() && self.started >= self.damaged;
        errors.chain(has_started_damaged.then_some(ExitCause::Damage)).collect()
    }

    /// The cluster to which it will belong when it starts now.
    pub fn next_generation(&self) -> usize {
        if self.has_new_identity { self.added_to } else { self.generation }
    }

    /// Whether it was removed before it had joined. If it was restarted with an empty log, it knows
    /// no peer, and none talks to it: it can neither serve nor learn that it should exit.
    pub fn is_stray(&self) -> bool {
        self.role == Role::Removed && self.is_joining
    }

    /// Whether it is in the configuration.
    pub fn is_in_configuration(&self) -> bool {
        matches!(self.role, Role::Voter | Role::Learner)
    }

    /// Its previous launch, adjusted to restart from the existing data.
    pub fn relaunch(&self) -> Launch {
        let mut launch = self.launch.clone().unwrap_or_default();
        launch.wipe = false;
        launch.flags.retain(|(name, _)| name != "force-new-cluster");
        launch
    }
}

/// Builds a member's launch from its defaults, then the cluster's and its own flags, then the
/// statement's. Later flags override earlier ones.
pub fn launch(
    world: &dyn World,
    members: &[Member],
    index: MemberIndex,
    extra: &[Flag],
    wipe: bool,
) -> Launch {
    let member = &members[index];
    if let Some(settings) = &member.app {
        let program = Some(program(world, members, &member.name, settings));
        return Launch { program, wipe, ..Launch::default() };
    }
    let initial: Vec<String> = members
        .indexed()
        .filter(|(other, it)| {
            *other == index
                || it.is_in_configuration() && it.next_generation() == member.next_generation()
        })
        .map(|(other, _)| listed(world, members, other))
        .collect();
    let own = |name: &str, value: String| (name.to_owned(), value);
    let mut flags = vec![
        own("name", member.name.clone()),
        own("data-dir", "data".to_owned()),
        own("listen-peer-urls", world.peer_url(index)),
        own("initial-advertise-peer-urls", world.peer_url(index)),
        own("listen-client-urls", world.client_url(index)),
        own("advertise-client-urls", world.client_url(index)),
        own("initial-cluster", initial.join(",")),
    ];
    let given = extra.iter().map(|flag| (flag.name.clone(), flag.choices.concat()));
    for (name, value) in member.flags.iter().cloned().chain(given) {
        let value = expand(world, members, &value.replace(OWN_NAME, &member.name));
        match flags.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => flags.push((name, value)),
        }
    }
    Launch { flags, wipe, ..Launch::default() }
}

/// The program of an `app` statement. Its endpoints are the members of the configuration.
fn program(world: &dyn World, members: &[Member], name: &str, settings: &Settings) -> Program {
    let inside = members.indexed().filter(|(_, member)| member.is_in_configuration());
    let endpoints: Vec<String> = inside.map(|(index, _)| world.client_url(index)).collect();
    let command = settings.text("cmd").unwrap_or_default().replace(OWN_NAME, name);
    let command = expand(world, members, &command.replace(ENDPOINTS, &endpoints.join(",")));
    let (environment, mut arguments) = apps::split(&command).expect("the parser has split it");
    let files = settings.text("files").unwrap_or_default().split_terminator(',');
    let files = files.map(str::to_owned).collect();
    Program { name: arguments.remove(0), arguments, environment, files }
}

/// A member's part of `initial-cluster`: an entry for each of its peer URLs.
pub fn listed(world: &dyn World, members: &[Member], member: MemberIndex) -> String {
    let urls = advertised(world, members, member);
    let entries = urls.split(',').map(|url| format!("{}={url}", members[member].name));
    entries.collect::<Vec<String>>().join(",")
}

/// A member's peer URLs, unless a statement overrides them.
pub fn advertised(world: &dyn World, members: &[Member], member: MemberIndex) -> String {
    let mut flags = members[member].flags.iter();
    match flags.find(|(name, _)| name == "initial-advertise-peer-urls") {
        Some((_, urls)) => expand(world, members, &urls.replace(OWN_NAME, &members[member].name)),
        None => world.peer_url(member),
    }
}

/// Replaces `${n1.peer}` and `${n1.client}` with URLs, and `${n1.host}` and `${n1.port}` with the
/// parts of the latter.
pub fn expand(world: &dyn World, members: &[Member], text: &str) -> String {
    let mut expanded = text.to_owned();
    for (index, member) in members.indexed() {
        let (peer, client) = (world.peer_url(index), world.client_url(index));
        let address = client.rsplit('/').next().and_then(|it| it.rsplit_once(':'));
        let (host, port) = address.unwrap_or_default();
        for name in member.names() {
            for (part, value) in
                [("peer", &*peer), ("client", &client), ("host", host), ("port", port)]
            {
                expanded = expanded.replace(&format!("${{{name}.{part}}}"), value);
            }
        }
    }
    expanded
}
