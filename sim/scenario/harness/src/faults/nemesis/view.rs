//! The state of the cluster as a nemesis sees it when it begins a fault, and the selection of
//! targets.

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::ast::{Direction, Sides, Target, Targets};
use detsim_language::value::Settings;
use detsim_record::MemberIndex;

use crate::faults::application::Caller;

/// The cluster state visible to a nemesis.
#[derive(Default)]
pub struct View {
    /// Member names by index.
    pub names: Vec<String>,
    /// The members of the configuration, in ascending order.
    pub configured: Vec<MemberIndex>,
    /// The members that a fault may hit, in ascending order. They are running, and neither paused
    /// nor stopping. Their disks work, but may be slow.
    pub healthy: Vec<MemberIndex>,
    /// The hosts of the applications that run.
    pub apps: Vec<MemberIndex>,
    /// The activity of each running application that has called a member and has no faulty link.
    pub callers: Vec<Caller>,
    /// The current leader.
    pub leader: Option<MemberIndex>,
    /// Whether any link between members is already partitioned or degraded.
    pub has_peer_link_faults: bool,
    /// Whether any link to the clients or to an application is already partitioned or degraded.
    pub has_client_link_faults: bool,
    /// How many members vote.
    pub voters: usize,
    /// Voters that have lost synced data, or will at a power loss or rollback.
    pub lost: Vec<MemberIndex>,
    /// The number of voters that are still joining and are not among `lost`.
    pub joining: usize,
    /// Hosts that are not in the configuration and run nothing.
    pub spare: Vec<MemberIndex>,
    /// Whether the real Raft configuration may differ from this view.
    pub is_config_uncertain: bool,
    /// Whether a membership change is in flight.
    pub is_changing: bool,
    /// Whether the world can decode Raft messages, and so tell their types apart.
    pub sees_messages: bool,
    /// The flags that each host was last started with. The content of a configuration file is not
    /// included.
    pub flags: Vec<Vec<(String, String)>>,
}

impl View {
    /// Targets that name these members. Panics if an index is not in `names`.
    pub fn named(&self, members: &[MemberIndex]) -> Targets {
        members.iter().map(|member| Target::Name(self.names[*member].clone())).collect()
    }

    /// The links between two sets of members.
    pub fn sides(&self, from: &[MemberIndex], to: &[MemberIndex], direction: Direction) -> Sides {
        Sides { from: self.named(from), to: self.named(to), direction }
    }

    /// The links between these hosts and all other members, in both directions.
    pub fn links_of(&self, hosts: &[MemberIndex]) -> Sides {
        self.sides(hosts, &self.others(hosts), Direction::Both)
    }

    /// Whether a fault of peer links may begin. Two such faults must not overlap, because ending
    /// one would heal both. There must also be two healthy members whose traffic it can disturb.
    pub fn has_free_peer_links(&self) -> bool {
        !self.has_peer_link_faults && self.healthy.len() >= 2
    }

    /// The members of the configuration other than these. Members that are down are included, since
    /// otherwise one that restarts would bridge a partition.
    pub fn others(&self, members: &[MemberIndex]) -> Vec<MemberIndex> {
        self.configured.iter().copied().filter(|member| !members.contains(member)).collect()
    }

    /// Selects healthy members for a value of `targets=`, such as `leader` or `minority`. The value
    /// `app` selects one application. If several qualify, the choice is random. If too few
    /// qualify, the result is shorter than the role asks for. Any other word counts as `one`.
    pub fn role(&self, role: &str, stream: &mut Stream) -> Vec<MemberIndex> {
        let mut hosts = if role == "app" { &self.apps } else { &self.healthy }.clone();
        stream.shuffle(&mut hosts);
        hosts.retain(|host| match role {
            "leader" => Some(*host) == self.leader,
            "follower" => Some(*host) != self.leader,
            _ => true,
        });
        let members = self.configured.len();
        let count = match role {
            "minority" => (members - 1) / 2,
            "majority" => members / 2 + 1,
            "all" => members,
            _ => 1,
        };
        hosts.truncate(count);
        hosts.sort_unstable();
        hosts
    }

    /// Picks one value of `targets=` at random, and selects members for it.
    pub fn targets(&self, settings: &Settings, stream: &mut Stream) -> Vec<MemberIndex> {
        self.role(stream.pick(settings.words("targets")).as_str(), stream)
    }

    /// Like `targets`, but selects only members that may lose synced data. Together with the voters
    /// that have failed or are joining, they must remain a minority.
    pub fn expendable(&self, settings: &Settings, stream: &mut Stream) -> Vec<MemberIndex> {
        let mut targets = self.targets(settings, stream);
        targets.retain(|member| !self.lost.contains(member));
        let may_fail = self.voters.saturating_sub(1) / 2;
        // Which members are a minority is unknown while the configuration may be changing.
        let left = if self.is_config_uncertain || self.is_changing {
            0
        } else {
            may_fail.saturating_sub(self.lost.len() + self.joining)
        };
        targets.truncate(left);
        targets
    }
}
