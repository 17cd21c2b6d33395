//! Our side of the comparison. No other module calls the crate.

use std::path::{Path, PathBuf};

use detsim_deployment::{
    Deployment, Edit, Member, Origin, Request, Restart, Source, Topic, Volume,
};

use crate::reading::{Holder, Reading, clean};

/// A change that a patch is to make for all members.
#[derive(Debug)]
pub enum Change {
    /// Sets a flag. An empty value removes it.
    Set(String, String),
    Guard,
    EnableRestart,
}

/// What we make of a change.
pub enum Patch {
    /// We offer no edit.
    None,
    /// We leave an edit to the operator.
    ByHand,
    /// A diff for `patch -p1` in this directory.
    Diff(PathBuf, String),
    /// We claim to have made the edits, but no file has changed.
    Empty,
}

/// Files that we claim to understand.
pub struct Ours(Deployment, PathBuf);

impl Ours {
    /// Reads the file `given`. Fails if we refuse it, or report that we do not understand it.
    pub fn read(root: &Path, given: &Path) -> Result<Ours, String> {
        let files = vec![root.join(given)];
        let request = Request { files, root: Some(root.to_owned()), ..Request::default() };
        let deployment = Deployment::read(&request).map_err(|error| error.to_string())?;
        let beyond_files = [Topic::Host, Topic::Storage, Topic::Certificates];
        match deployment.guesses.iter().find(|guess| !beyond_files.contains(&guess.topic)) {
            Some(guess) => Err(guess.what.text.clone()),
            None => Ok(Ours(deployment, root.to_owned())),
        }
    }

    pub fn has_fatal_problem(&self) -> bool {
        self.0.problems.iter().any(|problem| problem.is_fatal)
    }

    fn members(&self) -> impl Iterator<Item = &Member> {
        self.0.understood.iter().filter(|member| !member.is_derived)
    }

    pub fn readings(&self) -> Vec<Reading> {
        self.members().map(|member| reading(member, &self.1)).collect()
    }

    pub fn patch(&self, change: &Change) -> Patch {
        let for_all = |edit: fn(&Member) -> Option<Edit>| {
            self.members().map(edit).collect::<Option<Vec<Edit>>>().unwrap_or_default()
        };
        let edits = match change {
            Change::Set(flag, value) => self.0.set(flag, value),
            Change::Guard => for_all(Member::guard),
            Change::EnableRestart => for_all(|member| member.launcher.enable_restart.clone()),
        };
        if edits.is_empty() {
            return Patch::None;
        }
        let patched = self.0.patched(&edits);
        match self.0.diff(&patched) {
            _ if !patched.by_hand.is_empty() => Patch::ByHand,
            Some((directory, diff)) => Patch::Diff(directory, diff),
            None => Patch::Empty,
        }
    }
}

/// What holds the data directory. A relative directory of the host begins at `root`.
fn holder(member: &Member, root: &Path) -> Holder {
    let Some((volume, within)) = member.data.volume.clone() else { return Holder::Nothing };
    match volume {
        Volume::Host(source) => Holder::Host(clean(&root.join(source).join(within))),
        Volume::Named { key, .. } => Holder::Named(key, within),
        Volume::Claim { name, .. } => Holder::Claim(name, within),
        Volume::Scratch => Holder::Scratch,
        Volume::Memory => Holder::Memory,
        Volume::Remote(_) | Volume::Provided => Holder::Other,
    }
}

fn reading(member: &Member, root: &Path) -> Reading {
    let written = |source| {
        let settings = member.written().into_iter().filter(move |setting| {
            let is_inferred =
                matches!(member.origin(&setting.flag()), Origin::Derived | Origin::Assumed);
            setting.source == source && !is_inferred
        });
        settings.map(|setting| (setting.name, setting.value))
    };
    let is_compared = |(name, value): &(String, String)| {
        // The kubelet adds these for a Service named `etcd`.
        let is_link = name.starts_with("ETCD_SERVICE_") || name.starts_with("ETCD_PORT");
        name.starts_with("ETCD_") && !is_link && !value.is_empty()
    };
    Reading {
        flags: written(Source::Flag).collect(),
        variables: written(Source::Variable).filter(is_compared).collect(),
        data_dir: Some(member.data.path.clone()),
        holder: Some(holder(member, root)),
        is_persistent: member.volatile.is_none(),
        restart: member.launcher.restart.map_or("no", Restart::name).to_owned(),
        is_guarded: member.is_guarded(),
    }
}
