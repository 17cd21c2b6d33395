//! Determines where a member's data is stored, whether it lasts, and whether the member can start
//! without it.

use std::path::{Path, PathBuf};

use detsim_outcomes::advice::Advice;

use crate::container::{self, Location, Mount, Volatile, Volume, absolute};
use crate::formats::{RUNNING, WITHOUT_IT};
use crate::images::{Shell, WORKING_DIRS};
use crate::launcher::{Guard, Test, Touch, Touched};
use crate::{Deployment, Edit, Guess, LauncherKind, Member, Remedy, Topic};

/// Whether a test holds for a path within a data directory exactly if that has a member's data.
fn is_test_for_data(within: &Path, test: Test) -> bool {
    match within.to_str() {
        Some("member" | "member/wal" | "member/snap") => test != Test::IsFile,
        Some("member/snap/db") => test != Test::IsDirectory,
        _ => false,
    }
}

impl Member {
    /// Where the directory that a flag names is stored, by the member's current settings.
    pub(crate) fn locate(&self, flag: &str) -> Option<Location> {
        let path = self.get(flag)?;
        Some(match &self.container {
            Some(container) => container.locate(&path),
            None => Location { path: absolute(&self.access.working_dir, &path), volume: None },
        })
    }

    /// The path on the host of the directory that a flag names, if a container mounts it from there.
    pub(crate) fn mounted_from(&self, flag: &str) -> Option<PathBuf> {
        self.locate(flag)?.source()
    }

    /// The size in bytes of the volume that holds the data directory, if it is known.
    pub fn capacity(&self) -> Option<u64> {
        self.container.as_ref()?.mount_of(&self.data.path)?.bytes
    }

    /// Whether the member still finds its data after a restart with the settings of `next`.
    pub fn passes_data_to(&self, next: &Member) -> bool {
        let path = |member: &Member, flag| member.get(flag).map(PathBuf::from);
        self.volatile == next.volatile
            && self.volatile.as_ref().is_none_or(|volatile| !volatile.at_restart)
            && ["data-dir", "wal-dir"].into_iter().all(|flag| path(self, flag) == path(next, flag))
            && self.data.is_same(&next.data)
            && self.wal.iter().zip(&next.wal).all(|(own, other)| own.is_same(other))
    }

    /// Whether the unit refuses to start the member with an empty data directory.
    pub fn is_guarded(&self) -> bool {
        self.is_guarded
    }

    /// The edit that makes [`Member::is_guarded`] true. Returns `None` unless a unit starts the
    /// member, its data is persistent, and the user's own expression for the directory is known.
    pub fn guard(&self) -> Option<Edit> {
        let Guard { before, prefixes, expression } = self.launcher.guard.as_ref()?;
        let expression = expression.as_ref().filter(|_| self.volatile.is_none())?;
        let directory = expression.trim_end_matches(['"', '\'']);
        let quote = &expression[directory.len()..];
        let directory = directory.trim_end_matches('/');
        let line = format!("ExecStartPre={prefixes}/usr/bin/test -d {directory}/member{quote}");
        Some(before.insert(Topic::EmptyDisk, "ExecStart", &line))
    }

    /// Says when the member loses a directory, because of its location or because its unit deletes
    /// it. Returns `None` if the directory is persistent.
    fn loses(&self, location: &Location) -> Option<Volatile> {
        let content = location.outer_path().join("member");
        let is_removed =
            |it: &Touched| it.how == Touch::Removes && content.starts_with(self.resolve(it));
        match &self.container {
            _ if self.touched.iter().any(is_removed) => Some(Volatile::REMOVED),
            Some(container) => container.volatile(location),
            None => container::on_host(&location.path),
        }
    }

    /// The flag of a directory that is given relative to the working directory, if there is one.
    pub(crate) fn relative_flag(&self) -> Option<&'static str> {
        ["data-dir", "wal-dir"]
            .into_iter()
            .find(|flag| self.get(flag).is_some_and(|it| !it.starts_with('/')))
    }

    fn resolve(&self, touched: &Touched) -> PathBuf {
        absolute(&self.access.working_dir, &touched.path)
    }
}

impl Deployment {
    /// The sandbox has no mounts. So a member keeps its earlier `data-dir` there, if the same
    /// directory of the same volume is merely mounted at another path.
    pub(crate) fn follow_mounts(&mut self, earlier: &[Member]) {
        for member in self.members.iter_mut().filter(|member| member.data.volume.is_some()) {
            let is_own =
                |old: &&Member| old.name() == member.name() && old.data.is_same(&member.data);
            let path = earlier.iter().find(is_own).and_then(|old| old.get("data-dir"));
            if let Some(path) = path.filter(|path| Some(path) != member.get("data-dir").as_ref()) {
                member.set("data-dir", &path);
                self.changes
                    .push("The data stays in its volume, so it keeps its earlier path.".to_owned());
            }
        }
    }

    /// Completes what is known about a member's data, after all of its settings have been read.
    /// `is_literal` says whether the user's files have a text as it stands.
    pub(crate) fn locate_data(&mut self, member: &mut Member, is_literal: impl Fn(&str) -> bool) {
        member.data = member.locate("data-dir").expect("the flag has a default");
        member.wal = member.locate("wal-dir");
        // The loss of either directory is fatal, and that of the data is reported first.
        let of_data = member.loses(&member.data);
        member.volatile_flag = if of_data.is_some() { "data-dir" } else { "wal-dir" };
        member.volatile = of_data.or_else(|| member.loses(member.wal.as_ref()?));
        self.read_touched(member);
        self.check_working_dir(member);
        self.check_mounts(member);
        // A path that the files have literally needs no expression.
        let is_on_host = member.container.is_none() || member.data.source().is_some();
        let path = member.data.outer_path().to_string_lossy().into_owned();
        let is_plain = path.starts_with('/')
            && !path.contains(|it: char| !it.is_ascii_alphanumeric() && !"/._-".contains(it));
        if let Some(guard) = &mut member.launcher.guard {
            guard.expression = guard
                .expression
                .take()
                .or((is_on_host && is_plain && is_literal(&path)).then_some(path));
        }
    }

    /// Interprets the paths that the member's launcher tests, creates or removes.
    fn read_touched(&mut self, member: &mut Member) {
        let data = member.data.outer_path();
        for touched in &member.touched {
            let path = member.resolve(touched);
            let place = &touched.place;
            match (touched.how, path.strip_prefix(&data).ok().filter(|it| it.starts_with("member")))
            {
                (Touch::Requires(test), Some(within)) if is_test_for_data(within, test) => {
                    member.is_guarded = true
                }
                (Touch::Requires(test), None)
                    if test != Test::IsFile || !data.starts_with(&path) =>
                {
                    let what = format!("The member starts only if {} exists.", path.display());
                    self.guesses.push(place.guess(Topic::Host, &what, "Check that it does."));
                }
                (Touch::Removes, Some(within)) if within == Path::new("member") => {}
                (Touch::Removes | Touch::Creates, None) => {}
                _ => {
                    let what = "detsim does not understand what this does with the data directory.";
                    self.guesses.push(place.guess(Topic::Starts, what, WITHOUT_IT));
                }
            }
        }
    }

    /// Checks the directories of a member that are relative to its working directory.
    fn check_working_dir(&mut self, member: &Member) {
        let Some(flag) = member.relative_flag() else { return };
        let place = member.place_of(flag);
        // An official image works in one of two directories. If no volume is near either, it does
        // not matter in which.
        let is_unknown = member.container.as_ref().is_some_and(|container| {
            let is_near = |mount: &Mount| {
                let path = |it| absolute(Path::new(it), &member.get(flag).unwrap_or_default());
                WORKING_DIRS
                    .into_iter()
                    .map(path)
                    .any(|it| it.starts_with(&mount.at) || mount.at.starts_with(it))
            };
            container.working_dir.is_none()
                && (container.image.facts().is_none() || container.mounts.iter().any(is_near))
        });
        if member.launcher.changes_dir
            || (is_unknown && member.launcher.kind != LauncherKind::Unknown)
        {
            let what = format!("{flag} is relative, and the working directory is not known.");
            let how = format!(
                "Find the directory on a running member, and write its absolute path. {RUNNING}"
            );
            self.guesses.push(place.guess(Topic::Data, &what, &how));
        } else if let Some(user) = &member.launcher.user
            && member.access.working_dir == Path::new("/")
        {
            let what = format!("{flag} is relative to /, where this user cannot create it.");
            let remedy = Remedy::new(Advice::AllowWriting, [])
                .then(format!("Give {flag} an absolute path."));
            self.problems.push(user.reject(what, remedy));
        }
    }

    /// Records the mounts that split the data, and the other containers that can change it.
    fn check_mounts(&mut self, member: &Member) {
        let Some(container) = &member.container else { return };
        if container
            .mounts
            .iter()
            .any(|mount| mount.at.starts_with(member.data.path.join("member")))
        {
            let what = "detsim does not understand a volume within the data directory.";
            self.guesses.push(member.place.guess(
                Topic::Data,
                what,
                "Mount one volume that holds all of it.",
            ));
        }
        let holds_data = |volume: &Volume| match (volume, member.data.source()) {
            (Volume::Host(shared), Some(own)) => own.starts_with(shared) || shared.starts_with(own),
            (Volume::Scratch | Volume::Memory, _) => false,
            _ => member.data.volume.as_ref().is_some_and(|(own, _)| own.is_same(volume)),
        };
        for (_, place) in container.shared.iter().filter(|(volume, _)| holds_data(volume)) {
            let what = "This container can change the member's data, but detsim does not run it.";
            self.guesses.push(place.guess(
                Topic::Starts,
                what,
                "Mount the volume read-only there, or rehearse a copy without it.",
            ));
        }
    }

    /// Records what is assumed or not known because these files are not where those of `old` are.
    pub(crate) fn note_move_from(&mut self, old: &Member) {
        let new = &self.understood[0];
        if new.container.as_ref().is_some_and(|container| container.is_colocated) {
            let what = "The file is assumed to replace the old one in its directory. Elsewhere, it \
                would get other volumes.";
            self.changes.push(format!("{}: {what}", new.place.file));
        }
        if let (
            Some((Volume::Claim { namespace, .. }, _)),
            Some((Volume::Claim { namespace: before, .. }, _)),
        ) = (&new.data.volume, &old.data.volume)
            && namespace != before
        {
            let what = "It is not known whether the pods of the two namespaces find each other.";
            self.guesses.push(new.place.guess(
                Topic::Rollout,
                what,
                "Try the move on a test cluster.",
            ));
        }
    }

    /// What is not known about an upgrade to `release` because the members' image changes with it.
    /// `release` is a version such as `3.7`, or else says nothing about the image.
    pub fn doubts_about(&self, release: &str) -> Vec<Guess> {
        let doubt = |member: &Member| {
            let container = member.container.as_ref()?;
            let old = container.image.facts().unwrap_or_default();
            let new = container.image.of_release(release).facts().unwrap_or_default();
            let what = if member.relative_flag().is_some()
                && !container.sets_working_dir
                && old.working_dir != new.working_dir
            {
                "The new release's image may have another working directory, and would then not find the data."
            } else if container.needs > new.shell.unwrap_or(Shell::Missing) {
                "The new release's image may lack the shell that this command needs."
            } else {
                return None;
            };
            Some(member.place.guess(
                Topic::Rollout,
                what,
                "Write the new tag into a copy of the file, and pass that to --to.",
            ))
        };
        self.understood.iter().filter_map(doubt).collect()
    }
}
