//! Plans how a running cluster gets from one configuration to another, one member at a time.
//!
//! Rolling restarts, upgrades, `--to` and the rollout of detsim's own patch are all such changes.
//! Source: etcd's guides "Runtime reconfiguration" and "Upgrading etcd clusters".

use detsim_deployment::{Deployment, Member, Update};
use detsim_record::words::and;

/// How an operator adds a member, as the rest of a sentence.
pub const JOIN: &str = "run `etcdctl member add NAME --learner --peer-urls URL`, start it on an \
    empty directory with the settings that this prints, and run `etcdctl member promote ID`";

/// The configuration and the server binary with which a cluster runs.
#[derive(Clone, Copy)]
pub struct Version<'a> {
    pub deployment: &'a Deployment,
    /// The index of the server binary in `Subject::servers`.
    pub server: usize,
}

impl Version<'_> {
    fn setup(self, member: &Member) -> Setup {
        Setup { member: member.clone(), server: self.server }
    }
}

/// The configuration and the server binary with which one member runs.
#[derive(Clone)]
pub struct Setup {
    pub member: Member,
    /// The index of the server binary in `Subject::servers`.
    pub server: usize,
}

/// The change of one member.
#[derive(Clone)]
pub struct Move {
    /// The member's name in the scenario.
    pub host: String,
    /// The member's setup before the move, or `None` if the member is added.
    pub from: Option<Setup>,
    /// The member's setup after the move, or `None` if the member is removed.
    pub to: Option<Setup>,
}

/// What an operator must do to make a move. [`Change::plain`] relies on the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Only the new configuration has the member.
    Add,
    /// Only the old configuration has the member.
    Remove,
    /// A restart would not find the member's data, so the member is removed and added again.
    Replace,
    /// The member's peer URL changes, which needs `etcdctl member update` before the restart.
    Announce,
    /// A restart with the new files is enough.
    Restart,
}

impl Move {
    /// What the operator must do for this move.
    pub fn kind(&self) -> Kind {
        let urls = |setup: &Setup| setup.member.list("initial-advertise-peer-urls");
        match (&self.from, &self.to) {
            (None, _) => Kind::Add,
            (_, None) => Kind::Remove,
            (Some(from), Some(to)) if !from.member.passes_data_to(&to.member) => Kind::Replace,
            (Some(from), Some(to)) if urls(from) != urls(to) => Kind::Announce,
            _ => Kind::Restart,
        }
    }

    /// The move that takes this one back.
    pub fn undone(&self) -> Move {
        Move { host: self.host.clone(), from: self.to.clone(), to: self.from.clone() }
    }
}

/// The moves of a change, in up to three passes over the members.
///
/// If old and new members would not accept each other's certificates, the pass `before` makes each
/// member accept the new ones too, and the pass `after` removes the old ones.
pub struct Change {
    pub before: Vec<Move>,
    pub main: Vec<Move>,
    pub after: Vec<Move>,
    /// The size of the new cluster. Additions and removals come first, so the cluster has this size
    /// when a member is replaced.
    size: usize,
    /// Whether the members also get another server binary.
    changes_release: bool,
}

impl Change {
    /// The naive change, which replaces each member's files and does nothing else. An old and a
    /// new member are the same one if they have the same name, or else the same peer URL.
    pub fn plain(old: Version<'_>, new: Version<'_>) -> Change {
        // The new members that no old member has been matched with yet.
        let mut unmatched = Vec::from_iter(new.deployment.hosts());
        let mut main = Vec::new();
        for (host, member) in old.deployment.hosts() {
            let by_name = unmatched.iter().position(|(_, next)| next.name() == member.name());
            let by_url =
                unmatched.iter().position(|(_, next)| next.peer_url() == member.peer_url());
            let to = by_name.or(by_url).map(|at| new.setup(unmatched.remove(at).1));
            main.push(Move { host, from: Some(old.setup(member)), to });
        }
        for (host, member) in unmatched {
            let is_taken = main.iter().any(|planned| planned.host == host);
            let host = if is_taken { format!("new-{host}") } else { host };
            main.push(Move { host, from: None, to: Some(new.setup(member)) });
        }
        // Add members before removing any, so that the cluster never has fewer copies of the data
        // than it will have at the end. All kinds from `Replace` on keep the order of the members.
        main.sort_by_key(|planned| planned.kind().min(Kind::Replace));
        Change {
            before: Vec::new(),
            main,
            after: Vec::new(),
            size: new.deployment.members.len(),
            changes_release: old.server != new.server,
        }
    }

    /// The complete change, with the extra passes that new certificates need.
    pub fn planned(old: Version<'_>, new: Version<'_>) -> Change {
        let mut change = Change::plain(old, new);
        for main in &mut change.main {
            let Move { host, from: Some(from), to: Some(to) } = main.clone() else { continue };
            if let Some(member) = from.member.trusting(&to.member) {
                main.from = Some(Setup { member, ..from });
                let to = main.from.clone();
                change.before.push(Move { host: host.clone(), from: Some(from.clone()), to });
            }
            if let Some(member) = to.member.trusting(&from.member) {
                main.to = Some(Setup { member, ..to });
                change.after.push(Move { host, from: main.to.clone(), to: Some(to) });
            }
        }
        change
    }

    /// The moves of all passes, in order.
    pub fn moves(&self) -> impl Iterator<Item = &Move> {
        self.before.iter().chain(&self.main).chain(&self.after)
    }

    /// The moves until half of the members have their new files. The half is rounded down, but has
    /// at least one member, so that a rollback has something to undo.
    pub fn first_half(&self) -> impl DoubleEndedIterator<Item = &Move> {
        self.before.iter().chain(&self.main[..(self.main.len() / 2).max(1)])
    }

    /// Whether the change needs more than one restart of each member.
    pub fn has_further_steps(&self) -> bool {
        self.moves().count() > self.main.len()
            || self.moves().any(|planned| planned.kind() != Kind::Restart)
    }

    /// The instructions for an operator, in order.
    pub fn steps(&self) -> Vec<String> {
        let mut steps = Vec::new();
        let old = self.main.iter().filter_map(|planned| planned.from.as_ref());
        let why = old.map(|setup| setup.member.launcher.update).find_map(|update| match update {
            Update::Hasty => Some(
                " Without a readiness probe that asks etcd, it would not wait for the cluster.",
            ),
            Update::WhenReady if self.has_further_steps() => Some(""),
            Update::WhenReady | Update::Manual => None,
        });
        steps.extend(why.map(|why| format!(
            "First set the updateStrategy to OnDelete, so that Kubernetes restarts no member by itself.{why}"
        )));
        if !self.before.is_empty() {
            steps.push(
                "Keep the old URLs, and restart each member so that it also accepts the new \
                 certificates: add their certificate authority to peer-trusted-ca-file, or add \
                 the new `peer-` flags if the member has none. Keep accepting the old \
                 certificates until the last step."
                    .to_owned(),
            );
        }
        for group in self.main.chunk_by(|one, next| one.kind() == next.kind()) {
            let names =
                group.iter().filter_map(|planned| planned.from.as_ref().or(planned.to.as_ref()));
            let names = and(names.map(|setup| setup.member.name()).collect());
            let action = self.instruction(group[0].kind());
            let order =
                if group.len() > 1 { ", each after the previous one is healthy" } else { "" };
            steps.push(format!("For {names}{order}: {action}."));
        }
        if !self.after.is_empty() {
            steps
                .push("Remove the old authority or `peer-` flags, and restart each member.".into());
        }
        let urls = |setup: &Option<Setup>| setup.as_ref()?.member.get("advertise-client-urls");
        if self.main.iter().any(|planned| urls(&planned.from) != urls(&planned.to)) {
            steps.push("Meanwhile, keep the endpoints of your clients up to date.".to_owned());
        }
        steps
    }

    /// What the operator does for one kind of move, as the rest of a sentence.
    fn instruction(&self, kind: Kind) -> String {
        let files =
            if self.changes_release { "the new files and release" } else { "the new files" };
        match kind {
            Kind::Add => JOIN.to_owned(),
            Kind::Remove => "run `etcdctl member remove ID`, and stop it".to_owned(),
            Kind::Replace if self.size == 1 => "stop the clients, run `etcdctl snapshot \
                save`, stop the member, run `etcdutl snapshot restore` into the new data \
                directory, and start it with the new files. A restart alone loses its data"
                .to_owned(),
            Kind::Replace => format!(
                "run `etcdctl member remove ID`, stop it, install {files}, {JOIN}. A \
                 restart alone loses its data"
            ),
            Kind::Announce => format!(
                "run `etcdctl member update ID --peer-urls NEW-URL`, and restart it with \
                 {files}"
            ),
            Kind::Restart => format!("restart it with {files}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Options, deployments};
    use super::*;

    #[test]
    fn data_is_moved_with_a_snapshot_only_if_the_new_cluster_has_one_member() {
        let (_, three) = deployments(&Options::default()).unwrap();
        for (old_size, new_size, needs_snapshot) in [(1, 1, true), (1, 3, false), (3, 1, true)] {
            let mut old = three.clone();
            old.members.truncate(old_size);
            let mut new = three.with(|member| member.set("data-dir", "/elsewhere"));
            new.members.truncate(new_size);
            let [old, new] = [&old, &new].map(|deployment| Version { deployment, server: 0 });
            let steps = Change::planned(old, new).steps().join(" ");
            assert_eq!(steps.contains("snapshot restore"), needs_snapshot, "{steps}");
        }
    }
}
