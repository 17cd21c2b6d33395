//! Capabilities: things that only some worlds can do, such as cutting a host's power.
//!
//! Each world declares the capabilities that it has. Each statement, workload and nemesis declares
//! those that it needs. A world skips a scenario if it lacks one of them.

use std::borrow::Cow;

macro_rules! capabilities {
    ($($variant:ident $name:literal $phrase:literal;)*) => {
        /// Something that a scenario needs and not every world can do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Capability { $(#[doc = concat!("To ", $phrase, ".")] $variant,)* }

        impl Capability {
            /// All capabilities.
            pub const ALL: &[Capability] = &[$(Capability::$variant,)*];
            /// Their names in a `needs` statement, in the same order.
            pub const WORDS: &[(&str, Capability)] = &[$(($name, Capability::$variant),)*];

            /// The capability as a verb phrase, which completes "this world cannot".
            pub const fn phrase(self) -> &'static str {
                match self { $(Capability::$variant => $phrase,)* }
            }
        }
    };
}

capabilities! {
    VirtualTime "virtual-time" "run in virtual time";
    ExactLatency "exact-latency" "give a link an exact latency";
    Internals "internals" "inspect the internal state of members";
    RealProcesses "real-processes" "run real processes";
    SharedFiles "shared-files" "let members open each other's files";
    LinkFaults "link-faults" "break links";
    MessageClasses "message-classes" "distinguish message classes";
    HostNames "host-names" "change what a name resolves to";
    HostSetup "host-setup" "give a host its own addresses, files and certificates";
    PowerLoss "power-loss" "cut the power";
    CrashPoints "crash-points" "kill a process at a chosen moment";
    DiskFaults "disk-faults" "make a disk faulty";
    SlowDisks "slow-disks" "slow a disk's syncs down";
    ThrottledDisks "throttled-disks" "limit a disk's IOPS or bandwidth";
    FullDisks "full-disks" "fill a disk";
    ClockFaults "clock-faults" "change clocks";
    SlowProcessors "slow-processors" "slow a processor down";
    Cores "cores" "give a host a number of cores";
    Stalls "stalls" "stall single threads";
    GoVariables "go-variables" "set a variable in a server's memory";
    Apps "apps" "run applications";
    Sidecars "sidecars" "run an application on a member's host";
    Backups "backups" "save, restore or defragment database files";
    Imports "imports" "import a snapshot";
    RangeStream "range-stream" "stream ranges";
    Http "http" "speak HTTP/1.1 to members";
    Detcd "detcd" "run detcd";
    PlantedDefects "planted-defects" "enable planted bugs";
}

impl Capability {
    /// Its name in a `needs` statement.
    pub fn name(self) -> &'static str {
        let (name, _) = Capability::WORDS[self as usize];
        name
    }
}

/// What a world can do, and why it cannot do the rest.
#[derive(Clone, Debug, Default)]
pub struct Capabilities {
    present: Vec<Capability>,
    reasons: Vec<(Capability, Cow<'static, str>)>,
}

impl Capabilities {
    /// A set with exactly these capabilities. Worlds list theirs, so that none claims a newly added
    /// capability by accident.
    pub fn of(present: &[Capability]) -> Capabilities {
        Capabilities { present: present.to_vec(), reasons: Vec::new() }
    }

    /// Adds a capability.
    pub fn grant(&mut self, capability: Capability) {
        self.present.push(capability);
    }

    /// Removes a capability. `explain` appends the reason to the capability's phrase.
    pub fn deny(&mut self, capability: Capability, reason: impl Into<Cow<'static, str>>) {
        self.present.retain(|present| *present != capability);
        self.reasons.insert(0, (capability, reason.into()));
    }

    /// Whether the world has a capability.
    pub fn has(&self, capability: Capability) -> bool {
        self.present.contains(&capability)
    }

    /// What the world cannot do for lack of a capability, as a verb phrase with its reason.
    pub fn explain(&self, capability: Capability) -> String {
        match self.reasons.iter().find(|(denied, _)| *denied == capability) {
            Some((_, reason)) => format!("{}: {reason}", capability.phrase()),
            None => capability.phrase().to_owned(),
        }
    }
}
