//! The procedures that start members without data, or change the member list.

use detsim_kernel::seed::Draw;
use detsim_spec::joining::{Cluster, FORGOTTEN, Fate, Founding, Hosts, REMOVED, Seat, State};

use super::{HOSTS, MEMBERS_MAX, Operator, TOKENS, flags, name, names, say};

/// How often flags are drawn in search of a mistake whose outcome is certain.
const ATTEMPTS: usize = 8;

impl Operator {
    /// Bootstrap flags for a host, each of which may be right or wrong.
    fn careless_flags(&mut self, host: usize) -> (Founding, State) {
        let (founding, members) = (self.cluster.founding.clone(), self.cluster.hosts());
        let token = if self.stream.one_in(3) { self.stream.pick(&TOKENS) } else { founding.token };
        let (other, spare) = (self.any_of(&members), self.any_of(&self.spares()));
        let own = &members | &[host].into();
        let lists = [
            (4, own.clone()),
            (3, founding.hosts),
            (1, [host].into()),
            (1, &own | &[spare].into()),
            (1, &own - &[other].into()),
            (1, &(&own - &[other].into()) | &[spare].into()),
        ];
        let hosts =
            Some(self.stream.weigh(&lists).clone()).filter(|it| !it.is_empty()).unwrap_or(own);
        (Founding { token, hosts }, *self.stream.pick(&[State::New, State::Existing]))
    }

    pub(super) fn start_empty(&mut self, host: usize, founding: &Founding, state: State) {
        let flags = flags(founding);
        say!(self: "start n{host} wipe state={state} {flags}");
    }

    /// Starts a host without data and with wrong flags, and leaves it down. `is_remembered` says that
    /// the leader knows how long the log of that host was.
    fn start_wrongly(&mut self, host: usize, is_remembered: bool) {
        if self.stream.one_in(5) {
            return self.start_with_typo(host);
        }
        for _ in 0..ATTEMPTS {
            let (founding, state) = self.careless_flags(host);
            let fate = self.cluster.fate(host, &founding, state);
            let mistake = match fate {
                Fate::Forgetful if is_remembered => "an emptied member keeps its ID",
                Fate::Joins | Fate::Forgetful => continue,
                // Until it is refused, it has the cluster's ID without the backup's data.
                Fate::Refused(REMOVED) if self.is_restored => continue,
                // It would repeat the terms and votes of that cluster, which the checkers report.
                Fate::Apart | Fate::Alone if self.former.contains(&founding) => continue,
                Fate::Refused(_) => "a start that etcd must refuse",
                Fate::Apart => "a start with another cluster ID",
                Fate::Alone => "a member founds a cluster by itself",
            };
            self.note(mistake);
            self.has_second_cluster |= fate == Fate::Alone;
            let bystander = self.take_bystander(host, (&founding, state), fate);
            self.start_empty(host, &founding, state);
            match fate {
                Fate::Refused(error) => {
                    say!(self: "expect n{host} exits log=\"{error}\" within=60s")
                }
                Fate::Apart => self.expect_apart(&[host].into()),
                Fate::Alone => say!(self: "expect leader in n{host} within=60s", "wait 1s"),
                _ => say!(self: "expect n{host} exits log=\"{FORGOTTEN}\" within=60s"),
            }
            if let Some(bystander) = bystander {
                self.bring_up(bystander);
            }
            if matches!(fate, Fate::Apart | Fate::Alone) {
                if self.cluster.is_quorum(&self.cluster.up) {
                    self.verify();
                }
                say!(self: "kill n{host}");
                self.former.push(founding);
            }
            return;
        }
    }

    /// Sometimes ends another member before a start that etcd must refuse with or without it.
    fn take_bystander(
        &mut self,
        host: usize,
        (founding, state): (&Founding, State),
        fate: Fate,
    ) -> Option<usize> {
        if !matches!(fate, Fate::Refused(_)) || self.cluster.up.len() < 2 || self.stream.one_in(2) {
            return None;
        }
        let bystander = self.any_of(&self.cluster.up.clone());
        let up = &self.cluster.up - &[bystander].into();
        if (Cluster { up, ..self.cluster.clone() }).fate(host, founding, state) != fate {
            return None;
        }
        self.end(&[bystander].into());
        Some(bystander)
    }

    /// Starts a member with its data, and waits until all serve again.
    fn bring_up(&mut self, host: usize) {
        say!(self: "start n{host}");
        self.cluster.up.insert(host);
        self.await_service();
        // The others may still name a leader that has restarted.
        say!(self: "wait 2s");
        self.await_service();
    }

    /// Starts a host without data, with flags that contradict each other.
    fn start_with_typo(&mut self, host: usize) {
        self.note("bootstrap flags contradict each other");
        let (other, own) =
            (self.any_of(&(&Hosts::from_iter(1..=HOSTS) - &[host].into())), name(host));
        let entry = format!("initial-cluster={own}=${{{own}.peer}}");
        let typos = [
            format!("name=other {entry}"),
            format!("{entry},n{other}=${{{own}.peer}}"),
            format!("{entry} initial-advertise-peer-urls=http://10.9.9.9:2380"),
            format!("{entry} initial-advertise-peer-urls=${{{own}.peer}},http://10.9.9.9:2380"),
            format!("initial-cluster={own}"),
        ];
        let typo = &typos[self.stream.below(typos.len() as u64) as usize];
        let state = self.stream.pick(&[State::New, State::Existing]);
        say!(self: "start {own} wipe state={state} {typo}", "expect {own} exits code=1 within=60s");
    }

    /// Requires that some hosts run, but get no leader from the cluster beside them.
    pub(super) fn expect_apart(&mut self, hosts: &Hosts) {
        let who = names(hosts);
        say!(self: "expect {who} running for=2s", "expect no-leader in {who}");
    }

    /// Starts the members in any order. One may come first or last, with wrong flags at first.
    pub(super) fn bootstrap(&mut self) {
        let founding = self.cluster.founding.clone();
        let order = self.shuffled(&founding.hosts);
        for (position, host) in order.into_iter().enumerate() {
            let has_quorum = self.cluster.is_quorum(&self.cluster.up);
            if (position == 0 || has_quorum) && self.stream.one_in(3) {
                if has_quorum {
                    self.verify();
                }
                self.start_wrongly(host, false);
            }
            let has_served = self.cluster.seats.values().any(|seat| seat.has_served);
            let state =
                if has_served && self.stream.one_in(2) { State::Existing } else { State::New };
            if state == State::Existing {
                // A peer that is itself still joining may answer with an empty list, which is fatal.
                self.await_service();
            }
            self.start_empty(host, &founding, state);
            self.cluster.up.insert(host);
            self.pause();
        }
    }

    /// Sometimes lets time pass between two steps.
    pub(super) fn pause(&mut self) {
        if let Some(time) = self.stream.pick(&[None, None, Some("50ms"), Some("1s")]) {
            say!(self: "wait {time}");
        }
    }

    /// Sends a request that changes the member list, and lets all members apply it.
    pub(super) fn change(&mut self, request: &str, expected: &str) {
        // With the strict check, members must have been connected for five seconds. After a power
        // loss, it takes them as long to drop their old streams.
        let seconds = if std::mem::take(&mut self.has_dead_streams) { 12 } else { 6 };
        if self.is_strict {
            say!(self: "wait {seconds}s");
        }
        let via = self.any_member();
        say!(self: "{request} via={via}{expected}", "wait 200ms");
    }

    fn remove(&mut self, host: usize) {
        self.change(&format!("member-remove n{host}"), "");
        self.cluster.seats.remove(&host);
    }

    /// Starts a removed member with its data.
    pub(super) fn bring_back_removed(&mut self, host: usize) {
        self.note("a removed member starts with its data");
        say!(self: "start n{host}", "expect n{host} exits within=60s");
    }

    /// Adds a host as a voter or as a learner, and starts it.
    fn add(&mut self, host: usize) {
        if self.stream.one_in(6) {
            self.start_wrongly(host, false);
        }
        // The only voter would lose its quorum until the new one has started.
        let is_learner = self.stream.one_in(2) || self.cluster.seats.len() == 1;
        self.change(&format!("member-add n{host}{}", if is_learner { " learner" } else { "" }), "");
        let voters = self.cluster.up.clone();
        self.cluster.seats.insert(host, Seat { is_founder: false, has_served: false });
        // A member must remember the change, also if the new one has yet to start.
        if self.cluster.is_quorum(&voters) && self.stream.one_in(3) {
            let other = self.any_of(&voters);
            self.end(&[other].into());
            self.bring_up(other);
        }
        if self.stream.one_in(2) {
            self.start_wrongly(host, false);
        }
        // A member that joins ignores the token.
        let founding = Founding { token: self.stream.pick(&TOKENS), hosts: self.cluster.hosts() };
        self.start_empty(host, &founding, State::Existing);
        say!(self: "expect n{host} ready within=60s");
        if is_learner {
            if self.stream.one_in(2) {
                self.outlast_voters(host, &voters);
            }
            say!(self: "wait 1s");
            self.change(&format!("member-promote n{host}"), "");
        }
        self.cluster.up.insert(host);
    }

    /// Restarts a learner, and then the voters. It must stay a learner, and must not lead.
    fn outlast_voters(&mut self, learner: usize, voters: &Hosts) {
        let who = names(voters);
        say!(self:
            "restart n{learner}",
            "expect n{learner} ready within=60s",
            "kill {who}",
            "wait 2s",
            "start {who}",
            "expect {who} ready within=60s",
            "expect leader in {who} within=60s",
            "status via=n{learner}; expect is-learner=true",
            "wait 1s",
        );
    }

    pub(super) fn grow(&mut self) {
        if self.cluster.seats.len() == MEMBERS_MAX {
            return self.replace();
        }
        let host = self.any_of(&self.spares());
        self.add(host);
    }

    /// Stops a member, and removes it.
    pub(super) fn shrink(&mut self) {
        if self.cluster.seats.len() < 3 {
            return self.grow();
        }
        let host = self.any_of(&self.cluster.hosts());
        self.end(&[host].into());
        self.await_service();
        self.remove(host);
        if self.stream.one_in(2) {
            self.bring_back_removed(host);
        }
    }

    /// Replaces a member that has failed, on its own host or on another.
    pub(super) fn replace(&mut self) {
        if self.cluster.seats.len() < 3 {
            return self.grow();
        }
        let lost = self.any_of(&self.cluster.hosts());
        let is_remembered = self.stream.one_in(2);
        if is_remembered {
            let leader = name(self.any_of(&(&self.cluster.up - &[lost].into())));
            say!(self: "move-leader {leader}");
            self.verify();
        }
        self.end(&[lost].into());
        say!(self: "wait 1s");
        self.verify();
        let has_data = self.stream.one_in(2);
        if !has_data {
            self.start_wrongly(lost, is_remembered);
        }
        if self.stream.one_in(4) {
            self.note("a member is added before it is removed");
            self.change(&format!("member-add n{lost}"), "; expect fail");
        }
        self.remove(lost);
        if has_data && self.stream.one_in(2) {
            self.bring_back_removed(lost);
        }
        let host = if self.stream.one_in(3) { self.any_of(&self.spares()) } else { lost };
        self.add(host);
    }

    /// Restarts each member with any bootstrap flags, which a member with data must ignore.
    pub(super) fn restart_carelessly(&mut self) {
        for host in self.shuffled(&self.cluster.hosts()) {
            let (founding, state) = self.careless_flags(host);
            let flags = flags(&founding);
            say!(self: "stop n{host}", "start n{host} state={state} {flags}");
            self.await_service();
        }
    }
}
