//! `expect`: waits for a condition to become or stay true, and records it if it does not.

use std::time::Duration;

use detsim_judge::check::availability::unexplained_failure;
use detsim_language::ast::{Expect, Target};
use detsim_language::value::show_duration;
use detsim_record::{
    Blob, Body, Call, KeyValue, MemberIndex, Observed, Outcome, PerMember, Range, Reply,
};

use crate::run::member::Member;
use crate::run::runner::{Runner, Stop};

/// The default of `within=`.
const WITHIN: Duration = Duration::from_secs(10);
/// The default of `for=`.
const LASTS: Duration = Duration::from_secs(1);
/// The factor by which time limits are extended in real-time worlds.
const STRETCH: u32 = 6;
/// The polling interval for conditions that need client operations.
const RETRY: Duration = Duration::from_millis(200);

/// What a member holds: its keys and its revision.
type Data = (i64, Vec<KeyValue>);

impl Runner<'_> {
    /// Records an unmet expectation.
    pub(in crate::run) fn unmet(&mut self, kind: &str, what: String) -> Stop {
        self.observe(Observed::Unmet(kind.to_owned()), what)
    }

    /// Waits for a condition. Returns it with targets resolved.
    pub(in crate::run) fn expect(&mut self, expect: &Expect) -> Result<Expect, Stop> {
        let (mut concrete, what) = (expect.clone(), expect.to_string());
        match &mut concrete {
            Expect::Exits { targets, code, log, within } => {
                for member in self.name_targets(targets)? {
                    self.expect_exit(member, *code, log.as_deref(), within.unwrap_or(WITHIN))?;
                }
            }
            Expect::Running { targets, lasts } => {
                let members = self.name_targets(targets)?;
                self.lasting(lasts.unwrap_or(LASTS), "running", &what, |runner| {
                    members.iter().all(|member| runner.members[*member].is_up)
                })?;
            }
            Expect::Ready { targets, within } => {
                let members = self.name_targets(targets)?;
                self.becoming(within.unwrap_or(WITHIN), "ready", &what, |runner| {
                    members.iter().all(|member| runner.world.status(*member).ready)
                })?;
            }
            Expect::Log { targets, text, within } => {
                let members = self.name_targets(targets)?;
                let text = crate::run::member::expand(&*self.world, &self.members, text);
                self.becoming(within.unwrap_or(WITHIN), "log", &what, |runner| {
                    members.iter().all(|member| runner.world.log_contains(*member, &text))
                })?;
            }
            Expect::NoLog { targets, text, lasts } => {
                let members = self.name_targets(targets)?;
                let text = crate::run::member::expand(&*self.world, &self.members, text);
                self.lasting(lasts.unwrap_or(LASTS), "no-log", &what, |runner| {
                    !members.iter().any(|member| runner.world.log_contains(*member, &text))
                })?;
            }
            Expect::Leader { among, within } => {
                let members = self.name_targets(among)?;
                self.becoming(within.unwrap_or(WITHIN), "leader", &what, |runner| {
                    runner.agreed_leader(&members).is_some()
                })?;
            }
            Expect::NoLeader { among, within } => {
                let members = self.name_targets(among)?;
                self.becoming(within.unwrap_or(WITHIN), "no-leader", &what, |runner| {
                    members.iter().all(|member| runner.world.status(*member).leader.is_none())
                })?;
            }
            Expect::SameData { targets, within } => {
                let members = self.name_targets(targets)?;
                self.expect_same_data(&members, within.unwrap_or(WITHIN), &what)?;
            }
            Expect::DifferentData { targets } => {
                let members = self.name_targets(targets)?;
                self.expect_different_data(&members, &what)?;
            }
            Expect::SameCluster { targets, within } => {
                let members = self.name_targets(targets)?;
                let within = within.unwrap_or(WITHIN);
                self.expect_clusters(&members, within, true, &what)?;
            }
            Expect::DifferentCluster { targets } => {
                let members = self.name_targets(targets)?;
                self.expect_clusters(&members, WITHIN, false, &what)?;
            }
            Expect::Members { names, via, within } => {
                let member = self.one(via.as_ref().unwrap_or(&Target::Leader))?;
                *via = Some(Target::Name(self.members[member].name.clone()));
                let within = within.unwrap_or(WITHIN);
                self.expect_members(names, member, within, &what)?;
            }
            Expect::TermBelow(term) => self.expect_term_below(*term)?,
            Expect::ReadsSucceed => self.expect_reads_succeed()?,
            Expect::Budget(budget) => self.expect_budget(budget)?,
            // The judge decides these.
            Expect::Finding(_) | Expect::Checked(_) => {}
        }
        Ok(concrete)
    }

    /// Remarks on a condition that held because it could not have failed.
    pub(in crate::run) fn note_vacuous(&mut self, concrete: &Expect) -> Result<(), Stop> {
        if let Some(why) = self.why_vacuous(concrete)? {
            let given = format!("expect {concrete}");
            self.omissions.leave_out(&given, &format!("tested nothing: {why}"));
        }
        Ok(())
    }

    /// Why a condition, with its targets resolved, could not have failed, if so.
    fn why_vacuous(&mut self, expect: &Expect) -> Result<Option<&'static str>, Stop> {
        let mut has_none =
            |targets: &[Target], predicate: fn(&Member) -> bool| -> Result<bool, Stop> {
                Ok(!self
                    .indices_of(targets)?
                    .into_iter()
                    .any(|member| predicate(&self.members[member])))
            };
        Ok(match expect {
            Expect::NoLeader { among, .. } if has_none(among, |it| it.is_up)? => {
                Some("none of these members ran")
            }
            Expect::TermBelow(_) if has_none(&[Target::All], |it| it.is_up)? => {
                Some("no member ran")
            }
            Expect::NoLog { targets, .. } if has_none(targets, |it| it.launch.is_some())? => {
                Some("none of these members was started")
            }
            Expect::SameData { targets, .. } | Expect::SameCluster { targets, .. }
                if targets.len() == 1 =>
            {
                Some("it compared a member with itself")
            }
            _ => None,
        })
    }

    /// Resolves targets to members, and replaces them with the members' names.
    fn name_targets(&mut self, targets: &mut Vec<Target>) -> Result<Vec<MemberIndex>, Stop> {
        let members = self.indices_of(targets)?;
        *targets = self.named(&members);
        Ok(members)
    }

    /// The effective time limit: `within` in simulated worlds, extended in real-time worlds.
    pub(in crate::run) fn time_limit(&self, within: Duration) -> Duration {
        match self.world.simulation() {
            Some(_) => within,
            None => within * STRETCH,
        }
    }

    /// Waits until the condition holds.
    fn becoming(
        &mut self,
        within: Duration,
        kind: &str,
        what: &str,
        mut holds: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), Stop> {
        let until = self.world.now().after(self.time_limit(within));
        if self.pass_until(until, &mut holds)? {
            return Ok(());
        }
        let within = show_duration(within);
        let what = format!("`expect {what}` does not hold within {within}: {}", self.state());
        Err(self.unmet(kind, what))
    }

    /// Checks that the condition keeps holding for `time`.
    fn lasting(
        &mut self,
        time: Duration,
        kind: &str,
        what: &str,
        mut holds: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), Stop> {
        let until = self.world.now().after(time);
        if !self.pass_until(until, &mut |runner| !holds(runner))? {
            return Ok(());
        }
        let what = format!("`expect {what}` does not hold any more: {}", self.state());
        Err(self.unmet(kind, what))
    }

    /// The members' states in a few words, for explanations.
    pub(in crate::run) fn state(&mut self) -> String {
        let mut words = Vec::new();
        for index in self.members.indices() {
            let status = self.world.status(index);
            let member = &self.members[index];
            let name = &member.name;
            let leader = status.leader.map_or("no leader".to_owned(), |leader| {
                format!("leader {}", self.members[leader].name)
            });
            words.push(match (member.is_up, member.exit.filter(|_| !member.is_up)) {
                (true, _) if self.is_paused(index) => format!("{name} paused"),
                (true, _) if member.is_app() => format!("{name} runs"),
                (false, None) if member.is_ended => {
                    format!("{name} ended by `settle`, `converge` or `check`")
                }
                (true, _) if !status.ready => format!("{name} not ready, {leader}"),
                (true, _) => format!(
                    "{name} {leader} term {} applied {} revision {}",
                    status.term, status.applied, status.revision
                ),
                (false, Some(exit)) => {
                    let exit = &self.history.exits[exit];
                    format!("{name} exited code={} \"{}\"", exit.code, exit.reason)
                }
                (false, None) => format!("{name} down"),
            });
        }
        words.join("; ")
    }

    fn expect_exit(
        &mut self,
        member: MemberIndex,
        code: Option<i32>,
        log: Option<&str>,
        within: Duration,
    ) -> Result<(), Stop> {
        let name = self.members[member].name.clone();
        let until = self.world.now().after(self.time_limit(within));
        self.pass_until(until, &mut |runner| runner.members[member].exit.is_some())?;
        let Some(index) = self.members[member].exit else {
            let within = show_duration(within);
            let what = format!("{name} does not exit within {within}: {}", self.state());
            return Err(self.unmet("exits", what));
        };
        let exit = self.history.exits[index].clone();
        if code.is_some_and(|code| code != exit.code) {
            let expected = code.unwrap_or_default();
            let what = format!(
                "{name} exits with code {} instead of {expected}: \"{}\"",
                exit.code, exit.reason
            );
            return Err(self.unmet("exit-code", what));
        }
        if let Some(text) = log {
            let text = crate::run::member::expand(&*self.world, &self.members, text);
            if !exit.reason.contains(&text) && !self.world.log_contains(member, &text) {
                let what =
                    format!("{name} exits without \"{text}\" in its log, with \"{}\"", exit.reason);
                return Err(self.unmet("exit-log", what));
            }
        }
        self.history.exits[index].expected = true;
        Ok(())
    }

    /// The leader that all awake members in `members` agree on, if it is one of them.
    pub(in crate::run) fn agreed_leader(&mut self, members: &[MemberIndex]) -> Option<MemberIndex> {
        let mut leader = None;
        for &member in members {
            if !self.is_awake(member) {
                continue;
            }
            let status = self.world.status(member);
            let known = status.leader.filter(|_| status.ready)?;
            if *leader.get_or_insert(known) != known {
                return None;
            }
        }
        let leader = leader.filter(|leader| members.contains(leader))?;
        let knows = self.is_awake(leader);
        (knows && self.world.status(leader).leader == Some(leader)).then_some(leader)
    }

    /// Reads all of a member's keys with a serializable range.
    fn data(&mut self, member: MemberIndex) -> Result<Option<Data>, Stop> {
        let everything = Range {
            key: Blob::text("\0"),
            range_end: Blob::text("\0"),
            serializable: true,
            ..Range::default()
        };
        let timeout = self.traffic.timeout();
        let ended = self.ask(member, Call::Range(everything), timeout)?;
        Ok(match ended.outcome {
            Outcome::Ok(Reply { header, body: Body::Range(range) }) => {
                Some((header.revision, range.kvs))
            }
            _ => None,
        })
    }

    fn all_data(&mut self, members: &[MemberIndex]) -> Result<Vec<Option<Data>>, Stop> {
        let mut all = Vec::new();
        for member in members {
            all.push(self.data(*member)?);
        }
        Ok(all)
    }

    fn expect_same_data(
        &mut self,
        members: &[MemberIndex],
        within: Duration,
        what: &str,
    ) -> Result<(), Stop> {
        let until = self.world.now().after(self.time_limit(within));
        loop {
            let all = self.all_data(members)?;
            if all.iter().all(|data| data.is_some() && *data == all[0]) {
                return Ok(());
            }
            if self.world.now() >= until {
                let what = format!("`expect {what}`: {}", self.show_data(members, &all));
                return Err(self.unmet("same-data", what));
            }
            self.pass(RETRY)?;
        }
    }

    fn expect_different_data(&mut self, members: &[MemberIndex], what: &str) -> Result<(), Stop> {
        let all = self.all_data(members)?;
        let differs = all.iter().any(|data| *data != all[0]);
        if differs && all.iter().all(Option::is_some) {
            return Ok(());
        }
        let what = format!("`expect {what}`: {}", self.show_data(members, &all));
        Err(self.unmet("different-data", what))
    }

    fn show_data(&self, members: &[MemberIndex], all: &[Option<Data>]) -> String {
        let shown = members.iter().zip(all).map(|(member, data)| {
            let name = &self.members[*member].name;
            match data {
                Some((revision, kvs)) => {
                    let keys = detsim_record::words::counted(kvs.len(), "keys");
                    format!("{name} holds {keys} at revision {revision}")
                }
                None => format!("{name} does not answer"),
            }
        });
        shown.collect::<Vec<String>>().join(", ")
    }

    fn expect_clusters(
        &mut self,
        members: &[MemberIndex],
        within: Duration,
        are_same: bool,
        what: &str,
    ) -> Result<(), Stop> {
        let until = self.world.now().after(self.time_limit(within));
        loop {
            let mut ids = Vec::new();
            for member in members {
                let timeout = self.traffic.timeout();
                let ended = self.ask(*member, Call::Status, timeout)?;
                ids.push(match ended.outcome {
                    Outcome::Ok(reply) => Some(reply.header.cluster_id),
                    _ => None,
                });
            }
            let all_known = ids.iter().all(Option::is_some);
            let same = ids.iter().all(|id| *id == ids[0]);
            if all_known && same == are_same {
                return Ok(());
            }
            if all_known || self.world.now() >= until {
                let shown = members.iter().zip(&ids).map(|(member, id)| {
                    let id = id.map_or("no answer".to_owned(), |id| format!("{id:x}"));
                    format!("{} {id}", self.members[*member].name)
                });
                let shown: Vec<String> = shown.collect();
                let what = format!("`expect {what}`: {}", shown.join(", "));
                return Err(self.unmet("cluster-id", what));
            }
            self.pass(RETRY)?;
        }
    }

    fn expect_members(
        &mut self,
        names: &[String],
        via: MemberIndex,
        within: Duration,
        what: &str,
    ) -> Result<(), Stop> {
        let mut expected = Vec::new();
        for name in names {
            expected.push(self.index_of(name)?);
        }
        let until = self.world.now().after(self.time_limit(within));
        loop {
            let timeout = self.traffic.timeout();
            let ended = self.ask(via, Call::MemberList { linearizable: true }, timeout)?;
            let found = match &ended.outcome {
                Outcome::Ok(Reply { body: Body::Members { members, .. }, .. }) => members.clone(),
                _ => Vec::new(),
            };
            let is_there =
                |member: &MemberIndex| found.iter().any(|entry| self.is_entry_of(entry, *member));
            if found.len() == expected.len() && expected.iter().all(is_there) {
                return Ok(());
            }
            if self.world.now() >= until {
                let shown =
                    found.iter().map(|it| format!("{}={}", it.name, it.peer_urls.join("+")));
                let shown: Vec<String> = shown.collect();
                let what = format!("`expect {what}`: the member list is {}", shown.join(","));
                return Err(self.unmet("members", what));
            }
            self.pass(RETRY)?;
        }
    }

    fn expect_reads_succeed(&mut self) -> Result<(), Stop> {
        unexplained_failure(&self.history).map_or(Ok(()), |what| Err(self.unmet("reads", what)))
    }

    fn expect_term_below(&mut self, term: u64) -> Result<(), Stop> {
        for member in self.members.indices() {
            let status = self.world.status(member);
            if status.term >= term {
                let name = &self.members[member].name;
                let what = format!("{name} is in term {}, expected below {term}", status.term);
                return Err(self.unmet("term", what));
            }
        }
        Ok(())
    }
}
