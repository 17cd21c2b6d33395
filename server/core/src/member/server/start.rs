//! Builds a `Server` from the log and the database that the bootstrap leaves, and seeds its random
//! streams.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::snapshots::Snapshots;
use super::{Server, Waiting};
use crate::config::{CompatVersion, Config};
use crate::exit;
use crate::member::auth::logins::Logins;
use crate::member::identity::RequestIds;
use crate::member::io::{Outputs, PeerChange};
use crate::member::leases::tasks::LeaseTasks;
use crate::member::maintenance::Maintenance;
use crate::member::part::Calls;
use crate::member::persistence::DatabaseQueue;
use crate::member::raft::applied::AppliedPosition;
use crate::member::raft::consensus::{Consensus, Fatal, Origin};
use crate::member::raft::leadership::Leadership;
use crate::member::watch::{WatchHub, WatchSettings};
use crate::membership::{Identity, MemberInfo};
use crate::message::SnapshotMark;
use crate::mvcc::Store;
use crate::planted::Defect;
use crate::report::{LogLine, Stop};
use crate::state::{Recovered, State};
use crate::storage::damage;
use crate::storage::database::DatabaseSize;
use crate::storage::log::{HardState, LogEntry};
use crate::storage::schema::DatabaseImage;
use crate::time::{Monotonic, Now, Wall};

/// The database that the driver supplies at startup.
#[derive(Debug, Default)]
pub struct Database {
    pub image: DatabaseImage,
    pub size: DatabaseSize,
}

/// The state from which a member starts after bootstrap.
pub struct Start {
    pub identity: Identity,
    pub hard_state: HardState,
    /// The snapshot that the entries follow.
    pub snapshot: SnapshotMark,
    pub entries: Vec<LogEntry>,
    /// The number of the next log write.
    pub next_number: u64,
    pub database: Database,
    pub calls: Calls,
    /// For a joining member, the members of its cluster, which its log does not list yet.
    pub remotes: Vec<MemberInfo>,
}

impl Start {
    /// Reads the database. Fails if it is damaged, or older than the snapshot that the log follows.
    pub fn recover(&self, config: &Config) -> Result<Recovered, Stop> {
        let recovered = Recovered::load(&self.database.image, config).map_err(|error| {
            exit::panic(format!("failed to recover from the database: {error}"))
        })?;
        let found = recovered.mark.index;
        let needed = self.snapshot.index;
        // As in etcd, a database that has never recorded an index is accepted.
        if found < needed && found > 0 {
            let reason = format!(
                "database file (index {found}) does not match with snapshot (index {needed})"
            );
            return Err(exit::panic(reason));
        }
        Ok(recovered)
    }

    /// Starts raft, which takes the entries.
    fn start_raft(
        &mut self,
        config: &Config,
        recovered: &Recovered,
        entropy: ChaCha8Rng,
        now: Monotonic,
    ) -> Result<Consensus, Stop> {
        // The database may be newer than the snapshot; changes that it includes are not reapplied.
        let conf_state = recovered.conf_state(&self.snapshot, &self.entries);
        let origin = Origin {
            hard_state: self.hard_state,
            snapshot: &self.snapshot,
            conf_state,
            entries: std::mem::take(&mut self.entries),
            next_number: self.next_number,
        };
        Consensus::new(config, self.identity.member, origin, entropy, now)
            .map_err(|Fatal(reason)| exit::panic(reason))
    }
}

/// The last line of a member that cannot start from what its files hold.
fn damaged_line(stop: &Stop) -> LogLine {
    damage::with_remedy(LogLine::fatal("server stopped").with("error", &stop.reason))
}

impl Server {
    /// Loads the database, starts raft and the parts, and proposes the member's attributes.
    pub fn new(
        config: Config,
        seed: [u8; 32],
        mut start: Start,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Server, Stop> {
        let [timeouts, jitter, logins, mut ids] = entropy(seed);
        let recovered = start.recover(&config).inspect_err(|stop| out.log(damaged_line(stop)))?;
        // Since 3.6, etcd refuses to start if the database lists more learners than the limit.
        if config.compat > CompatVersion::V3_5
            && let Err(error) = recovered.membership().check_learners(config.max_learners, 0)
        {
            let reason = error.to_string();
            out.log(LogLine::fatal("discovery failed").with("error", &*reason));
            return Err(exit::fatal(reason));
        }
        let consensus = start.start_raft(&config, &recovered, timeouts, now.monotonic);
        let consensus = consensus.inspect_err(|stop| out.log(damaged_line(stop)))?;
        // The hub and the state begin empty. `adopt` below gives both the recovered store.
        let hub = WatchHub::new(WatchSettings::of(&config), jitter, Store::new().revision());
        let maintenance = Maintenance::new(&config, start.identity, &recovered, now.monotonic, out);
        // Planted defect: lease IDs do not depend on the start time, so a restart repeats them.
        let repeats_ids = config.planted.is(Defect::LeaseIdsRepeat);
        let ids_since = if repeats_ids { Wall::default() } else { now.wall };
        let mut server = Server {
            identity: start.identity,
            ids: RequestIds::new(start.identity.member, now.wall).skipping(ids.next_u64()),
            lease_ids: RequestIds::new(start.identity.member, ids_since),
            consensus,
            state: State::new(&config),
            persistence: DatabaseQueue::new(&config, &recovered.mark, start.database.size),
            snapshots: Snapshots::new(start.snapshot.index),
            hub,
            retained: Default::default(),
            waiting: Waiting::new(&config),
            calls: start.calls,
            streams: Default::default(),
            logins: Logins::new(&config, logins),
            concurrency: Default::default(),
            cluster: Default::default(),
            maintenance,
            leases: LeaseTasks::new(&config),
            // An earlier process may have applied all entries up to the commit index. The database
            // can be further still, because the log's commit index may lag.
            applied: AppliedPosition::new(
                &start.snapshot,
                start.hard_state.commit.max(recovered.mark.index),
            ),
            large_entry: None,
            leadership: Leadership::new(now.monotonic),
            shutdown: Default::default(),
            schedule: Default::default(),
            expiry: Default::default(),
            config,
        };
        server.adopt(recovered, now, out);
        server.begin(&start.remotes, now, out);
        Ok(server)
    }

    /// Runs the one-time startup work. `remotes` are the peers that the log does not list yet.
    fn begin(&mut self, remotes: &[MemberInfo], now: Now, out: &mut Outputs) {
        let own = self.id();
        for member in remotes.iter().filter(|peer| peer.id != own) {
            let urls = member.peer_urls.clone();
            self.cluster.peers.change(PeerChange::Add { id: member.id, urls }, out);
        }

        // The committed entries are replayed first, because they may change the membership.
        self.settle(now, out);
        self.fast_forward_alone(out);
        let action = self.cluster.publish.propose(&self.facts(now), &self.config);
        self.perform(action, now, out);
        self.maintenance.begin_purging(&self.config, now.monotonic, out);
        self.settle(now, out);
        self.schedule.wake_at = self.next_timer();
    }

    /// The only member of a cluster need not wait for an election timeout before it campaigns.
    fn fast_forward_alone(&mut self, out: &mut Outputs) {
        if self.state.membership.members().len() == 1
            && self.state.membership.get(self.identity.member).is_some()
        {
            let text = "started as single-node; fast-forwarding election ticks";
            // As in etcd, one tick of the shortest timeout is left.
            let ticks = self.consensus.election_ticks - 1;
            out.log(self.fast_forward_line(text, ticks));
            self.consensus.fast_forward(ticks);
            self.leadership.end_fast_forward();
        }
    }

    /// Replaces the random streams. That of request IDs was used only at the start.
    pub fn reseed(&mut self, seed: [u8; 32]) {
        let [timeouts, jitter, logins, _] = entropy(seed);
        self.consensus.reseed(timeouts);
        self.hub.reseed(jitter);
        self.logins.reseed(logins);
    }
}

/// A member's random streams: for election timeouts, watch jitter, logins, and request IDs.
fn entropy(seed: [u8; 32]) -> [ChaCha8Rng; 4] {
    [1, 2, 3, 4].map(|number| {
        let mut rng = ChaCha8Rng::from_seed(seed);
        rng.set_stream(number);
        rng
    })
}
