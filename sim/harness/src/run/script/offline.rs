//! Offline tools: defragments a stopped member's database, inspects saved snapshots, and compares a
//! tool's result with the script's expectation.
//!
//! A killed tool leaves partial output behind. Like an operator, the harness retries once, and the
//! leftovers must not block the retry.

use detsim_language::ast::{Answer, Statement, Target, Targets};
use detsim_record::{Body, Call, MemberIndex, Outcome};

use super::scripted::compare;
use crate::run::faults::active_faults::ActiveFault;
use crate::run::member::launch;
use crate::run::restores::{OPERATOR_DELAY, ToolExit};
use crate::run::runner::{Runner, Stop};
use crate::world::Exit;
use crate::world::IMPORTED_INDEX;

/// The default data directory.
const DATA_DIR: &str = "data";

/// The first expectation that a tool's result does not meet, and the actual result.
pub fn unmet(expected: &[Answer], result: &Result<(), Exit>) -> Option<(Answer, String)> {
    let expected = if expected.is_empty() { &[Answer::Ok] } else { expected };
    let outcome = result.as_ref().err().map(|exit| Outcome::Fail(exit.reason.clone()));
    let fits = |answer: &Answer| match (&outcome, answer) {
        (None, Answer::Ok | Answer::Any) => Ok(()),
        (None, _) => Err("success".to_owned()),
        (Some(outcome), answer) => compare(answer, None, outcome),
    };
    expected.iter().find_map(|answer| Some((answer.clone(), fits(answer).err()?)))
}

impl Runner<'_> {
    /// Defragments the members' databases one by one. Returns the resolved targets.
    pub(in crate::run) fn defragment_offline(
        &mut self,
        targets: &[Target],
        expect: &[Answer],
    ) -> Result<Targets, Stop> {
        self.execution.has_expectations = true;
        let members = self.idle_hosts(targets)?;
        let named = self.named(&members);
        let given =
            Statement::DefragmentOffline { targets: named.clone(), expect: expect.to_vec() };
        for &member in &members {
            self.begin_member_fault(ActiveFault::Operation, member);
        }
        self.nemesis_event(members.clone(), given.to_string());
        for member in members {
            let result = self.defragment_host(member)?;
            if let Some((answer, found)) = unmet(expect, &result) {
                let name = &self.members[member].name;
                let what = format!("`{given}` on {name}: expected {answer}, found {found}");
                return Err(self.unmet("defragment", what));
            }
        }
        Ok(named)
    }

    /// Imports an external snapshot, as if the script's client had just saved it.
    pub(in crate::run) fn import(&mut self, backup: &str, file: &str) -> Result<(), Stop> {
        let (imported, size_bytes) = self.backups()?.import(backup, file)?;
        let body = Body::Snapshot {
            size_bytes,
            version: String::new(),
            revision: imported.revision,
            index: IMPORTED_INDEX,
        };
        let now = self.world.now();
        let (traffic, context) = self.traffic();
        traffic.note(Call::Snapshot { into: backup.to_owned() }, now, body, context);
        self.history.imported = self.history.imported.max(imported.revision);
        let what = format!("backup {backup} is {file}, at revision {}", imported.revision);
        self.nemesis_event(Vec::new(), what);
        Ok(())
    }

    /// Checks the status of a saved snapshot.
    pub(in crate::run) fn inspect(&mut self, backup: &str, expect: &[Answer]) -> Result<(), Stop> {
        self.execution.has_expectations = true;
        let given = Statement::Inspect { backup: backup.to_owned(), expect: expect.to_vec() };
        let status = self.backups()?.backup_status(backup)?;
        let actual = match &status {
            Ok(status) => status.to_string(),
            Err(exit) => format!("fail {:?}", exit.reason),
        };
        self.nemesis_event(Vec::new(), format!("backup {backup} status: {actual}"));
        let expect = if expect.is_empty() { &[Answer::Ok] } else { expect };
        for answer in expect {
            let holds = match (answer, &status) {
                (Answer::Any, _) | (Answer::Ok, Ok(_)) => true,
                (Answer::Fail(text), Err(exit)) => exit.reason.contains(text.as_str()),
                (Answer::Revision(revision), Ok(status)) => status.revision == *revision,
                (Answer::Count(count), Ok(status)) => i128::from(status.keys) == i128::from(*count),
                (Answer::Hash(other), Ok(status)) => self
                    .backups()?
                    .backup_status(other)?
                    .is_ok_and(|other| other.hash == status.hash),
                _ => false,
            };
            if !holds {
                let what = format!("`{given}`: expected {answer}, found {actual}");
                return Err(self.unmet("backup", what));
            }
        }
        Ok(())
    }

    /// Resolves a tool's target hosts, whose members must be down.
    pub(in crate::run) fn idle_hosts(
        &mut self,
        targets: &[Target],
    ) -> Result<Vec<MemberIndex>, Stop> {
        let members = self.indices_of(targets)?;
        self.await_stopped(&members)?;
        match members.iter().find(|member| self.members[**member].is_up) {
            Some(up) => {
                let name = &self.members[*up].name;
                Err(Stop::Impossible(format!("it cannot be done: {name} runs")))
            }
            None => Ok(members),
        }
    }

    fn defragment_host(&mut self, member: MemberIndex) -> Result<Result<(), Exit>, Stop> {
        let flags = launch(&*self.world, &self.members, member, &[], false).flags;
        let dir = flags.into_iter().find(|(name, _)| name == "data-dir");
        let dir = dir.map_or_else(|| DATA_DIR.to_owned(), |(_, dir)| dir);
        for _ in 0..2 {
            self.restoring = Some((member, None));
            self.backups()?.defragment_offline(member, &dir)?;
            match self.tool_ends()? {
                ToolExit::Done(result) => return Ok(result),
                ToolExit::Killed(pause) => self.pass(pause.unwrap_or(OPERATOR_DELAY))?,
            }
        }
        Err(Stop::Harness("a tool is killed again".to_owned()))
    }
}
