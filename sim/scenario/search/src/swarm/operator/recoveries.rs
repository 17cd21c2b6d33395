//! The procedures that make a new cluster from old data.

use detsim_kernel::seed::Draw;
use detsim_spec::joining::{Cluster, Founding, Hosts, State};

use super::{Operator, PREFIX, TOKENS, flags, names, say};

/// What becomes of the old members that a restore leaves out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Forgotten {
    KeepRunning,
    ComeBack,
    StayDown,
}

impl Operator {
    /// Saves a backup through any member. The last read through it has shown that it has all keys.
    pub(super) fn save(&mut self) {
        let (via, number) = (self.any_member(), self.backups.len());
        say!(self: "save backup{number} via={via}");
        self.backups.push(self.keys.clone());
    }

    /// The hosts that are restored, and the flags that they get.
    fn draw_restore(&mut self) -> (Hosts, Founding) {
        let (old, spares) = (self.cluster.hosts(), self.spares());
        let mut some = |hosts: &Hosts, most: usize| {
            let count = self.stream.within(1..=most.max(1) as u64) as usize;
            Hosts::from_iter(self.shuffled(hosts).into_iter().take(count))
        };
        let choices = [(3, old.clone()), (4, some(&old, old.len() - 1)), (1, some(&spares, 3))];
        let restored = self.stream.weigh(&choices).clone();
        let lists_old =
            restored.is_subset(&old) && self.cluster.is_quorum(&restored) && self.stream.one_in(2);
        let token = if self.stream.one_in(2) {
            self.cluster.founding.token
        } else {
            self.stream.pick(&TOKENS)
        };
        (restored.clone(), Founding { token, hosts: if lists_old { old } else { restored } })
    }

    /// Restores any earlier backup on any hosts, with any token.
    pub(super) fn restore(&mut self) {
        if self.backups.is_empty() || self.stream.one_in(2) {
            self.save();
            self.verify();
        }
        let number = self.stream.below(self.backups.len() as u64) as usize;
        let bump = if self.stream.one_in(3) { " bump-revision=1000000 mark-compacted" } else { "" };
        let source = format!("wipe from=backup{number}{bump}");
        let (restored, founding) = self.draw_restore();
        let others = &self.cluster.hosts() - &restored;
        // With the old cluster ID, nothing would keep the old members out.
        let forgotten = match others.is_empty() || founding == self.cluster.founding {
            true => Forgotten::StayDown,
            false => *self.stream.weigh(&[
                (3, Forgotten::KeepRunning),
                (1, Forgotten::ComeBack),
                (1, Forgotten::StayDown),
            ]),
        };
        if founding.token == self.cluster.founding.token {
            self.note("a restore keeps the token");
        }
        let running =
            if forgotten == Forgotten::KeepRunning { others.clone() } else { Hosts::new() };
        let ended = &self.cluster.up - &running;
        if !ended.is_empty() {
            self.end(&ended);
        }
        let old = std::mem::replace(&mut self.cluster, Cluster::founded(founding.clone()));
        let old_keys = std::mem::replace(&mut self.keys, self.backups[number].clone());
        self.is_restored = true;
        self.former.push(old.founding.clone());
        self.start_restored(&restored, &source, &old.founding);
        if forgotten != Forgotten::StayDown {
            self.meet(&others, (&old, old_keys), forgotten);
        }
        // The listed hosts that were left out follow, with the backup or with an empty disk.
        for host in &founding.hosts - &restored {
            if self.stream.one_in(2) {
                self.start_empty(host, &founding, State::Existing);
                self.cluster.up.insert(host);
            } else {
                self.restore_one(host, &source, &founding);
            }
            say!(self: "expect n{host} ready within=60s");
        }
    }

    fn restore_one(&mut self, host: usize, source: &str, founding: &Founding) {
        let flags = flags(founding);
        say!(self: "restore n{host} {source} {flags}", "start n{host}");
        self.cluster.up.extend((*founding == self.cluster.founding).then_some(host));
    }

    /// Restores and starts the hosts in any order. The last one may get other flags at first, but
    /// not those of the `old` cluster.
    fn start_restored(&mut self, hosts: &Hosts, source: &str, old: &Founding) {
        let founding = self.cluster.founding.clone();
        for host in self.shuffled(hosts) {
            let mut odd = Founding { token: self.stream.pick(&TOKENS), ..founding.clone() };
            let left_out = self.any_of(&founding.hosts);
            odd.hosts.retain(|it| *it == host || *it != left_out);
            let is_possible =
                self.cluster.is_quorum(&self.cluster.up) && odd != founding && odd != *old;
            if is_possible && odd.hosts.len() > 1 && self.stream.one_in(2) {
                self.note("one member is restored with other flags");
                self.restore_one(host, source, &odd);
                self.expect_apart(&[host].into());
                self.verify();
                say!(self: "kill n{host}");
                self.former.push(odd);
            }
            self.restore_one(host, source, &founding);
            self.pause();
        }
        self.verify();
    }

    /// Lets members of the `old` cluster run beside the restored one, and then kills them. Neither
    /// cluster may get a key of the other.
    fn meet(
        &mut self,
        hosts: &Hosts,
        (old, mut keys): (&Cluster, Vec<String>),
        forgotten: Forgotten,
    ) {
        self.note("old members run beside a restored cluster");
        self.has_second_cluster = true;
        let who = names(hosts);
        if forgotten == Forgotten::ComeBack {
            say!(self: "start {who}");
        }
        if old.is_quorum(hosts) {
            say!(self: "expect {who} ready within=60s", "wait 2s", "expect leader in {who} within=60s");
            let via = format!("n{}", self.any_of(hosts));
            keys.push(self.put(&via));
            self.verify();
            hosts.iter().for_each(|host| self.expect_keys(*host, &keys, ""));
        } else {
            self.expect_apart(hosts);
            self.verify();
            // A member that has not had a leader since its start serves no clients.
            if forgotten == Forgotten::KeepRunning {
                hosts.iter().for_each(|host| self.expect_keys(*host, &keys, " serializable"));
            }
        }
        say!(self: "kill {who}");
    }

    /// Starts any member with `force-new-cluster`. The others may return.
    pub(super) fn force(&mut self) {
        let all = self.cluster.hosts();
        let survivor = self.any_of(&all);
        // The last entry decides what the database knows and the WAL does not.
        if self.stream.one_in(3) {
            self.note("a cluster is forced while a learner has yet to join");
            let learner = self.any_of(&self.spares());
            self.change(&format!("member-add n{learner} learner"), "");
        }
        // A forced start keeps only the entries that the WAL shows to be committed. A graceful stop
        // writes that, and so does a later entry. `forced-loss` excuses only the first such start.
        let is_abrupt = !self.was_forced && self.stream.one_in(2);
        self.was_forced = true;
        let others = &all - &[survivor].into();
        if is_abrupt {
            self.note("a cluster is forced after a crash");
            self.may_lose_last = true;
            let (how, who) = (self.stream.pick(&["kill", "power-loss"]), names(&all));
            let time = self.stream.pick(&["1ms", "300ms"]);
            say!(self: "put last v via=n{survivor}", "wait {time}", "{how} {who}");
            self.cluster.up = [survivor].into();
        } else {
            // A follower learns of a commit after the client does, but before it serves a read.
            self.expect_keys(survivor, &self.keys.clone(), "");
            if !others.is_empty() {
                self.end(&others);
            }
            say!(self: "stop n{survivor}");
        }
        say!(self: "start n{survivor} force-new-cluster=true");
        self.cluster.seats.retain(|host, _| *host == survivor);
        self.verify();
        if self.stream.one_in(3) {
            self.note("force-new-cluster stays on for a restart");
            say!(self: "restart n{survivor}");
            self.verify();
        }
        let how = self.stream.pick(&["stop", "kill"]);
        // A member's ID depends on the second of its addition, and a removed ID cannot return.
        say!(self: "{how} n{survivor}", "wait 1s", "start n{survivor}");
        self.await_service();
        if !others.is_empty() && self.stream.one_in(2) {
            let host = self.any_of(&others);
            self.bring_back_removed(host);
        }
        if self.stream.one_in(2) {
            self.verify();
            self.grow();
        }
    }

    /// Empties a majority, which bootstraps again while the others are down. No member can notice.
    pub(super) fn lose_all_data(&mut self) {
        self.note("a majority bootstraps again, and etcd cannot prevent the loss");
        let founding = Founding { hosts: self.cluster.hosts(), ..self.cluster.founding.clone() };
        self.end(&founding.hosts);
        let majority = Hosts::from_iter(
            self.shuffled(&founding.hosts).into_iter().take(founding.hosts.len() / 2 + 1),
        );
        majority.iter().for_each(|host| self.start_empty(*host, &founding, State::New));
        let (who, via) = (names(&majority), self.any_of(&majority));
        say!(self:
            "expect {who} ready within=60s",
            "get {PREFIX} prefix via=n{via}; expect none",
            "expect finding linearizability/lost-write",
            "allow finding raft|replicas|log|membership",
        );
    }
}
