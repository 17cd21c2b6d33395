//! Reads what the user has given of each member: its data directory, its log, both or neither.

use std::path::{Path, PathBuf};

use detsim::backup::put_file;
use detsim::disk::{DiskTimes, VirtualDisk};
use detsim::hosts::directory::{Directory, is_archive};
use detsim::hosts::stored::{self, Database, Log};
use detsim::seed::Streams;
use detsim::world::keys::Keys;
use detsim_deployment::Deployment;
use detsim_record::text::{self, bytes_max};
use detsim_record::words::and;
use detsim_record::{AlarmEntry, MemberEntry, MembershipChange};
use detsim_reports::rehearsal::Flaw;
use detsim_reports::rehearsal::accident::StoredState;

use super::logs::Logged;
use crate::engine::{About, Store, Usage, shown};
use crate::rehearse::backup::Backup;
use crate::rehearse::file;

/// The beginning of the suffix of a directory that a recovery moves aside.
pub const ASIDE: &str = ".before-";

/// What is known of one member of the files.
#[derive(Default)]
pub struct Found {
    pub name: String,
    /// The path of its data, as the user has named it.
    pub named: Option<PathBuf>,
    /// `None` if it has no data.
    pub directory: Option<Directory>,
    pub log: Option<Log>,
    pub database: Option<Database>,
    /// Sentences on the files of its directory that are missing or damaged.
    pub damage: Vec<String>,
    /// The index of each `.snap` file. `None` stands for a damaged one.
    pub snapshots: Vec<Option<u64>>,
    /// The other databases below its directory, each with its path from there. `None` stands for one
    /// that cannot be read.
    pub strays: Vec<(PathBuf, Option<Keys>)>,
    pub logged: Option<Logged>,
}

/// The user's backup.
pub struct Saved {
    pub backup: Backup,
    pub keys: Keys,
}

/// The keys of a database file.
fn keys_in(path: &Path) -> Result<Keys, Usage> {
    let content = detcd_os::read(path).in_file(path)?;
    let disk = VirtualDisk::new(DiskTimes::STEPS, Streams::new(0).stream("backup"));
    disk.share_pages_with(content.clone());
    put_file(&disk, "db", &content).in_file(path)?;
    stored::keys(&disk, "db").in_file(path)
}

impl Saved {
    /// The inner error means that the file is not a usable backup.
    pub fn open(path: &Path, directory: &Store) -> Result<Result<Saved, Flaw>, Usage> {
        let backup = match Backup::open(path, directory).in_file(path)? {
            Ok(backup) => backup,
            Err(flaw) => return Ok(Err(flaw)),
        };
        Ok(Ok(Saved { keys: keys_in(&backup.path)?, backup }))
    }
}

/// Reads the paths of `--data`. The result has the members of the deployment, in their order.
pub fn read(deployment: &Deployment, given: &[(String, PathBuf)]) -> Result<Vec<Found>, Usage> {
    let named =
        deployment.understood.iter().map(|it| Found { name: it.name(), ..Found::default() });
    let mut all = Vec::from_iter(named);
    for (name, path) in given {
        let Some(index) = all.iter().position(|member| member.name == *name) else {
            let names = and(deployment.understood.iter().map(|member| member.name()).collect());
            return Err(Usage(format!(
                "--data: the files have no member `{name}`, only {names}. Pass its file too, or add --members"
            )));
        };
        let has_wal_dir = deployment.understood[index].directories().1.is_some();
        all[index].add(path, has_wal_dir).about(format!("--data {name}={}", shown(path)))?;
    }
    Ok(all)
}

impl Found {
    /// Adds a data directory, an archive of one, or a log.
    fn add(&mut self, path: &Path, has_wal_dir: bool) -> Result<(), Usage> {
        let fail = |why: &dyn ToString| Usage(why.to_string());
        let metadata = path.metadata().map_err(|error| {
            Usage(format!("{error}. If the member has lost its data, leave it out"))
        })?;
        let head = if metadata.is_dir() { Vec::new() } else { text::head(path) };
        let is_log = !metadata.is_dir() && !is_archive(&head);
        if if is_log { self.logged.is_some() } else { self.named.is_some() } {
            return Err(fail(&"a member takes one data directory and one log"));
        }
        if !is_log {
            self.named = Some(path.to_owned());
            self.directory = Directory::open(path, has_wal_dir).map_err(|error| fail(&error))?;
            return self.read_directory().map_err(|error| fail(&error));
        }
        if let Some(why) = file::why_no_data_directory(&head) {
            return Err(fail(&why));
        }
        let text = text::read(path, bytes_max::HISTORY).map_err(|error| fail(&error))?;
        let why = "it is not a data directory, a tar file or a log of etcd that shows its member";
        self.logged = Some(Logged::of(&text).ok_or_else(|| fail(&why))?);
        Ok(())
    }

    fn read_directory(&mut self) -> std::io::Result<()> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let (disk, _) = directory.copy(Some("snap"), "wal")?;
        let name = &self.name;
        let database = stored::database(&disk, "snap/db");
        let log = stored::log(&disk, "wal");
        // A recovery has moved these aside, and has said what they hold.
        let is_known = |path: &PathBuf| path.to_string_lossy().contains(&format!("member{ASIDE}"));
        for path in directory.strays()?.into_iter().filter(|path| !is_known(path)) {
            let below = path.strip_prefix(&directory.root).expect("it was found there").to_owned();
            self.strays.push((below, keys_in(&path.join("snap/db")).ok()));
        }
        self.snapshots = stored::snapshots(&disk, "snap");
        self.snapshots.extend(directory.has_broken_snapshot().then_some(None));
        // A start that fails leaves an empty database.
        if let (Ok(None), Ok(None)) = (&database, &log) {
            self.directory = None;
            return Ok(());
        }
        match database {
            Ok(None) => self.damage.push(format!("{name} has no database in member/snap/db.")),
            Ok(database) => self.database = database,
            Err(why) => self.damage.push(format!("The database of {name} is damaged: {why}.")),
        }
        match log {
            Ok(None) => self.damage.push(format!("{name} has no WAL.")),
            Ok(log) => self.log = log,
            Err(why) => self.damage.push(format!("The WAL of {name} is damaged: {why}.")),
        }
        Ok(())
    }

    /// Whether only the member's log was given, so that its keys are not known.
    pub fn has_only_log(&self) -> bool {
        self.logged.is_some() && self.named.is_none()
    }

    /// What the member's log says, if that stands for its data.
    fn stand_in(&self) -> Option<&Logged> {
        self.logged.as_ref().filter(|_| self.has_only_log())
    }

    pub fn cluster(&self) -> Option<u64> {
        self.log.as_ref().map(|log| log.cluster).or(self.stand_in().and_then(|it| it.cluster))
    }

    pub fn id(&self) -> Option<u64> {
        self.log.as_ref().map(|log| log.member).or(self.stand_in().and_then(|it| it.member))
    }

    /// The highest index that the member knows to be committed.
    pub fn committed(&self) -> u64 {
        let applied = self.database.as_ref().map_or(0, |it| it.applied);
        self.log.as_ref().map_or(0, |log| log.commit.max(applied))
    }

    /// How new its state is, to compare it with a member of the same cluster.
    pub fn freshness(&self) -> (u64, u64) {
        (self.committed(), self.log.as_ref().map_or(0, |log| log.last))
    }

    /// Whether its WAL has any request or snapshot. Otherwise, it has never been part of a quorum.
    pub fn has_served(&self) -> bool {
        self.log.as_ref().is_some_and(|log| !log.requests.is_empty() || log.snapshot > 0)
    }

    /// Whether its log ends before a request that the other member has committed.
    pub fn lacks_requests_of(&self, other: &Found) -> bool {
        let Some((own, others)) = self.log.as_ref().zip(other.log.as_ref()) else { return false };
        // A change of leader adds an empty entry. Older entries may have left the other's WAL.
        let is_empty =
            |index| others.entries.contains_key(&index) && !others.requests.contains(&index);
        !(own.last + 1..=other.committed()).all(is_empty)
    }

    pub fn alarms(&self) -> &[AlarmEntry] {
        self.database.as_ref().map_or(&[], |it| &it.alarms)
    }

    /// The members that it lists, with the changes that it has committed but not applied.
    pub fn listed(&self) -> Option<Vec<MemberEntry>> {
        let Some(database) = &self.database else { return self.stand_in()?.members.clone() };
        let mut all = database.members.clone();
        let changes = self.committed_changes().filter(|(index, _)| *index > database.applied);
        changes.for_each(|(_, change)| apply(&mut all, change));
        Some(all).filter(|all| !all.is_empty())
    }

    /// Its own entry among the members that it lists.
    pub fn own_entry(&self) -> Option<MemberEntry> {
        self.listed()?.into_iter().find(|entry| Some(entry.id) == self.id())
    }

    /// The members according to its WAL alone, if that is whole.
    pub fn logged_members(&self) -> Vec<MemberEntry> {
        let mut all = Vec::new();
        self.committed_changes().for_each(|(_, change)| apply(&mut all, change));
        all
    }

    fn committed_changes(&self) -> impl Iterator<Item = &(u64, MembershipChange)> {
        self.log.iter().flat_map(|log| log.changes.iter().filter(|(index, _)| *index <= log.commit))
    }

    /// Its row in the report.
    pub fn state(&self) -> StoredState {
        let (log, database, logged) = (self.log.as_ref(), self.database.as_ref(), self.stand_in());
        let hex = |id: u64| format!("{id:x}");
        let mut listed =
            self.listed().map(|all| Vec::from_iter(all.iter().map(MemberEntry::to_string)));
        listed.iter_mut().for_each(|all| all.sort());
        StoredState {
            name: self.name.clone(),
            cluster_id: self.cluster().map(hex),
            member_id: self.id().map(hex),
            term: log.map(|it| it.term).or(logged.and_then(|it| it.term)),
            last_index: log.map(|it| it.last),
            commit_index: log.map(|it| it.commit),
            applied_index: database.map(|it| it.applied),
            revision: database.map(|it| it.keys.revision),
            keys: database.map(|it| it.keys.live().len()),
            hash: database.map(|it| it.hash),
            stored_members: listed,
        }
    }
}

/// Applies a change to a list of members.
pub fn apply(all: &mut Vec<MemberEntry>, change: &MembershipChange) {
    match change {
        MembershipChange::Add(entry) if all.iter().all(|it| it.id != entry.id) => {
            all.push(entry.clone())
        }
        MembershipChange::Add(_) | MembershipChange::AddById { .. } => {}
        MembershipChange::Remove(id) => all.retain(|it| it.id != *id),
        MembershipChange::Promote(id) => {
            all.iter_mut().filter(|it| it.id == *id).for_each(|it| it.is_learner = false)
        }
        MembershipChange::Update { member, peer_urls } => {
            all.iter_mut()
                .filter(|it| it.id == *member)
                .for_each(|it| it.peer_urls.clone_from(peer_urls));
        }
    }
}
