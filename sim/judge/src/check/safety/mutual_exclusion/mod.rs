//! Locks and elections ("contests") that follow etcd's recipe: contenders put leased keys under one
//! prefix, and the one with the smallest create revision is the owner. That create revision is its
//! fencing token.
//!
//! The guarantees are stated in revisions: each revision has one owner, tokens increase, an ended
//! token never comes back, and a write fenced by an ended token fails. Leases and clocks cannot
//! prevent two clients from both believing they are the owner; such overlaps are only counted.
//!
//! Contests are recognised by their keys: `name/` followed by the lease id in hexadecimal. Those
//! with empty values are locks, the others elections. The verdict depends on the revisions in
//! replies and events.

mod beliefs;
mod facts;
mod observers;
mod services;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use detsim_record::words::counted;
use detsim_record::{Blob, CheckReport, History, Operation, Rule};

use self::facts::{Facts, Tenure, Vacancy};
use crate::check::Checker;
use crate::check::health::Health;
use crate::check::report::{Evidence, Report};
use crate::check::support::completion::is_one_cluster;
use crate::check::support::describe;
use crate::check::support::real_time::HighestRevisions;

/// The kind of contest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::check) enum ContestKind {
    /// Contender keys have empty values.
    Lock,
    /// Contender keys hold the proclaimed values.
    Election,
}

/// An observed fencing token.
#[derive(Clone, Debug)]
pub(in crate::check) struct Token<'a> {
    /// The prefix of the contest.
    pub contest: Blob,
    /// The contender's key.
    pub key: Blob,
    pub create_revision: i64,
    pub shown_by: &'a Operation,
}

/// All tokens of contests of a kind that a history shows.
pub(super) fn tokens(history: &History, kind: ContestKind) -> Vec<Token<'_>> {
    Facts::of(history, kind).tenures.into_iter().filter_map(token).collect()
}

fn token(tenure: Tenure<'_>) -> Option<Token<'_>> {
    let shown_by = tenure.shown_by()?;
    let Tenure { prefix: contest, key, create_revision, .. } = tenure;
    Some(Token { contest, key, create_revision, shown_by })
}

/// Rule names for one kind of contest.
struct Rules {
    /// A write fenced by an ended token succeeded.
    stale: Rule,
    /// There are two owners at one revision.
    two: Rule,
    contest: &'static str,
}

impl ContestKind {
    fn rules(self) -> Rules {
        match self {
            ContestKind::Lock => {
                Rules { stale: Rule::StaleFencedWrite, two: Rule::TwoHolders, contest: "lock" }
            }
            ContestKind::Election => {
                Rules { stale: Rule::StaleProclaim, two: Rule::TwoLeaders, contest: "election" }
            }
        }
    }
}

/// Checks every contest of a kind.
pub(in crate::check) fn check(
    history: &History,
    kind: ContestKind,
    health: &Health<'_>,
) -> CheckReport {
    let checker = match kind {
        ContestKind::Lock => Checker::Locks,
        ContestKind::Election => Checker::Elections,
    };
    let mut report = Report::new(checker);
    let rules = kind.rules();
    if !is_one_cluster(history) {
        report.not_checked(
            "mutual exclusion: several clusters answered, each with revisions of its own",
        );
        return report.finish();
    }
    let facts = Facts::of(history, kind);
    for (tenure, vacancy) in facts.tenures.iter().zip(first_vacancies(&facts)) {
        ended(tenure, &facts, &rules, &mut report);
        vacancy.into_iter().for_each(|vacancy| alone(tenure, vacancy, &rules, &mut report));
    }
    shared(&facts, &rules, &mut report);
    grows(&facts, &rules, &mut report);
    if kind == ContestKind::Election {
        observers::check(history, health, &mut report);
    }
    let fenced: usize = facts.tenures.iter().map(|tenure| tenure.fenced.len()).sum();
    report.checked(
        crate::check::obligations::TOKENS,
        facts.tenures.len(),
        &format!("tokens of {}s", rules.contest),
    );
    report.checked(
        &[rules.two],
        facts.vacancies.len(),
        "responses that showed no client ahead in a lock or election queue",
    );
    report.checked(&[rules.stale], fenced, "writes admitted by a fencing token");
    let seen = beliefs::count(history, &facts);
    if seen.overlaps + seen.unfenced > 0 {
        report.not_checked(format!(
            "what clients believed: {} two clients believed they held the same {}, and {} came \
             after the writer had lost it. Leases cannot prevent this without fencing",
            counted(seen.overlaps, "times"),
            rules.contest,
            counted(seen.unfenced, "unfenced writes")
        ));
    }
    report.finish()
}

/// Checks that an ended token never reappears and admits no write.
fn ended(tenure: &Tenure<'_>, facts: &Facts<'_>, rules: &Rules, report: &mut Report) {
    let Some((end, shown_by)) = facts.end_of(tenure) else { return };
    let late = |(revision, _): &&(i64, &Operation)| *revision >= end;
    if let Some((revision, operation)) = tenure.fenced.iter().find(late) {
        let text = format!(
            "{} wrote at revision {revision}, although the key of its fencing token {} was deleted \
             by revision {end}, as {} shows",
            describe::operation(operation),
            tenure.create_revision,
            describe::operation(shown_by)
        );
        report.find(rules.stale, Evidence::of(&[shown_by, operation]), text);
    }
    if let Some((revision, operation)) = tenure.present.iter().find(late) {
        let text = format!(
            "{} shows {:?} with token {} at revision {revision}, although that key was deleted by \
             revision {end}, as {} shows",
            describe::operation(operation),
            tenure.key,
            tenure.create_revision,
            describe::operation(shown_by)
        );
        report.find(Rule::CameBack, Evidence::of(&[shown_by, operation]), text);
    }
}

/// For each tenure, the read with the lowest revision that proves its token absent.
fn first_vacancies<'f, 'a>(facts: &'f Facts<'a>) -> Vec<Option<&'f Vacancy<'a>>> {
    let tenures = facts.tenures.iter().enumerate();
    let mut open: BTreeSet<_> =
        tenures.map(|(at, it)| (&it.prefix, it.create_revision, at)).collect();
    let (mut first, mut vacancies) = (vec![None; open.len()], Vec::from_iter(&facts.vacancies));
    vacancies.sort_by_key(|it| it.revision);
    for it in vacancies.into_iter().filter(|it| it.from <= it.to.min(it.revision)) {
        let tokens = (&it.prefix, it.from, 0)..=(&it.prefix, it.to.min(it.revision), usize::MAX);
        open.extract_if(tokens, |_| true).for_each(|(.., at)| first[at] = Some(it));
    }
    first
}

/// Checks mutual exclusion: a token that a read proved absent is not seen then or later.
fn alone(tenure: &Tenure<'_>, vacancy: &Vacancy<'_>, rules: &Rules, report: &mut Report) {
    let create = tenure.create_revision;

    let evidence = |operation| Evidence::of(&[vacancy.operation, operation]);
    let late = |(revision, _): &&(i64, &Operation)| *revision >= vacancy.revision;
    if let Some((revision, operation)) = tenure.fenced.iter().find(late) {
        let text = format!(
            "{} wrote at revision {revision} with fencing token {create}, although the {} had a \
             new holder by revision {}, as {} shows",
            describe::operation(operation),
            rules.contest,
            vacancy.revision,
            describe::operation(vacancy.operation)
        );
        report.find(rules.stale, evidence(operation), text);
    }
    if let Some((revision, operation)) = tenure.present.iter().find(late) {
        let text = format!(
            "{} saw no contender with a token from {} to {} at revision {}, yet {} shows {:?} \
             with token {create} at revision {revision}",
            describe::operation(vacancy.operation),
            vacancy.from,
            vacancy.to,
            vacancy.revision,
            describe::operation(operation),
            tenure.key
        );
        report.find(rules.two, evidence(operation), text);
    }
}

/// Checks that no two contenders share a token.
fn shared(facts: &Facts<'_>, rules: &Rules, report: &mut Report) {
    let mut tenures: Vec<&Tenure<'_>> = facts.tenures.iter().collect();
    tenures.sort_by_key(|tenure| (&tenure.prefix, tenure.create_revision));
    for pair in tenures.windows(2) {
        let [one, other] = pair else { continue };
        if one.prefix == other.prefix && one.create_revision == other.create_revision {
            let operations: Vec<&Operation> =
                [one, other].into_iter().filter_map(|tenure| tenure.shown_by()).collect();
            let text = format!(
                "{:?} and {:?} contend for one {} with the same token {}",
                one.key, other.key, rules.contest, one.create_revision
            );
            report.find(Rule::SharedToken, Evidence::of(&operations), text);
        }
    }
}

/// Checks that a new token exceeds the revision of every reply received before it was requested.
fn grows(facts: &Facts<'_>, rules: &Rules, report: &mut Report) {
    let highest = HighestRevisions::of(facts.seen.clone());
    let mut entered: Vec<(&Operation, i64)> = facts.entered.clone();
    entered.sort_by_key(|(operation, _)| operation.invocation());
    for (operation, token) in entered {
        if let Some((revision, by)) = highest.before(operation).filter(|it| it.0 >= token) {
            let text = format!(
                "{} contended for the {} and got token {token}, though {} had already returned \
                 revision {revision}",
                describe::operation(operation),
                rules.contest,
                describe::operation(by)
            );
            report.find(Rule::TokenWentBack, Evidence::of(&[by, operation]), text);
        }
    }
}

/// The contest's prefix, if `key` is a contender key for this lease.
fn prefix_of(key: &Blob, lease: i64) -> Option<Blob> {
    if lease == 0 {
        return None;
    }
    let sign = if lease < 0 { "-" } else { "" };
    let end = format!("/{sign}{:x}", lease.unsigned_abs());
    let name = key.0.strip_suffix(end.as_bytes())?;
    Some(Blob(key.0[..=name.len()].into()))
}
