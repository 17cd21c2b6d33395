//! Tells the deployment files of several clusters apart, such as those of staging and production.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use detsim_deployment::{Deployment, Request};

use super::cluster::read;
use crate::engine::paths::{shown, tidy_path};

/// Groups deployment files by the clusters that they describe. Two files describe one cluster if
/// their `initial-cluster` has an entry in common, unless all members are described twice. If a file
/// does not tell by itself, there is one group.
pub(crate) fn split(files: &[PathBuf], root: Option<&Path>) -> Vec<Vec<PathBuf>> {
    let alone = |file: &PathBuf| {
        read(Request {
            files: vec![file.clone()],
            root: root.map(Path::to_owned),
            ..Request::default()
        })
        .ok()
    };
    let each =
        Vec::from_iter(files.iter().filter(|_| files.len() > 1).map(|file| (file, alone(file))));
    // An environment file belongs to the unit that names it.
    let is_included = |file: &PathBuf| {
        let others = each.iter().filter(|(other, _)| *other != file).flat_map(|(_, it)| it);
        others.flat_map(Deployment::files).any(|it| tidy_path(&it) == tidy_path(&shown(file)))
    };
    let mut groups: Vec<Group> = Vec::new();
    for (file, deployment) in each.iter().filter(|(file, _)| !is_included(file)) {
        let Some(new) = deployment.as_ref().and_then(|it| Group::of(file, it)) else {
            return vec![files.to_vec()];
        };
        let fits =
            |it: &&mut Group| !it.listed.is_disjoint(&new.listed) && it.own.is_disjoint(&new.own);
        match groups.iter_mut().find(fits) {
            Some(group) => {
                group.files.extend(new.files);
                group.own.extend(new.own);
                group.listed.extend(new.listed);
            }
            None => groups.push(new),
        }
    }
    // A member that is described twice, while another is not, is a mistake in one cluster.
    let is_mistake = |one: &Group| {
        groups.iter().any(|other| !one.own.is_disjoint(&other.own) && one.own != other.own)
    };
    let paths = BTreeSet::from_iter(files.iter().map(|file| file.canonicalize().ok()));
    if groups.len() < 2 || paths.len() < files.len() || groups.iter().any(is_mistake) {
        return vec![files.to_vec()];
    }
    groups.into_iter().map(|group| group.files).collect()
}

/// Some files of one cluster. A member is its name and its peer URL.
struct Group {
    files: Vec<PathBuf>,
    /// The members that the files start.
    own: BTreeSet<(String, String)>,
    /// The members of their `initial-cluster`.
    listed: BTreeSet<(String, String)>,
}

impl Group {
    /// `None` if the file names no other member.
    fn of(file: &Path, deployment: &Deployment) -> Option<Group> {
        let own = Vec::from_iter(deployment.understood.iter().filter(|it| !it.is_derived));
        let listed = own.iter().flat_map(|it| it.listed()).map(|it| (it.name, it.url));
        Some(Group {
            files: vec![file.to_owned()],
            own: own.iter().map(|it| (it.name(), it.peer_url())).collect(),
            listed: Some(BTreeSet::from_iter(listed)).filter(|all| all.len() > 1)?,
        })
    }
}
