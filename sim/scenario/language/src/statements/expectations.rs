//! What can follow `expect`: conditions on members, on the cluster, on the performance that clients
//! see, and on the run's findings.

use std::time::Duration;

use detsim_record::{Activity, Finding};

use super::names::{MEMBER, ONE, TARGETS};
use crate::ast::{Expect, Target, Targets};
use crate::error::{Problem, nearest};
use crate::performance::{Limit, PERCENTILE_MAX, PerformanceExpectation, RequestClass};
use crate::syntax::*;
use crate::value::{percent, rate, show_percent};

syntax! {
    pub const EXPECT: Expect;

    "expect leader in n1 n2 within=3s": "the members must agree on a leader among the named ones"
    Expect::Leader { among, within } =
        ["leader" {among: Or(AMONG, vec![Target::All])} {within: WITHIN}];

    "expect no-leader in n3": "the named members must have no leader"
    Expect::NoLeader { among, within } =
        ["no-leader" {among: Or(AMONG, vec![Target::All])} {within: WITHIN}];

    "expect same-data all": "the members must hold the same keys at the same revision"
    Expect::SameData { targets, within } = ["same-data" {targets: TARGETS} {within: WITHIN}];

    "expect different-data n1 n2": "the members' keys or revisions must differ"
    Expect::DifferentData { targets } = ["different-data" {targets: TARGETS}];

    "expect same-cluster all": "the members must report the same cluster id"
    Expect::SameCluster { targets, within } = ["same-cluster" {targets: TARGETS} {within: WITHIN}];

    "expect different-cluster n1 n2": "the members must report different cluster ids"
    Expect::DifferentCluster { targets } = ["different-cluster" {targets: TARGETS}];

    "expect members n1 n2 via=n1": "the member list must have exactly these members"
    Expect::Members { names, via, within } =
        ["members" {names: Many(MEMBER)} {via: Opt(Set("via", ONE))} {within: WITHIN}];

    "expect stored-members all": "the members must list each other at the peer URLs of their flags"
    Expect::StoredMembers { targets, via, within } =
        ["stored-members" {targets: TARGETS} {via: Opt(Set("via", ONE))} {within: WITHIN}];

    "expect term below=20": "no member may have reached this Raft term"
    Expect::TermBelow(term) = ["term" {term: Set("below", NUMBER)}];

    "expect reads-succeed": "linearizable reads may have failed only around elections and restarts"
    Expect::ReadsSucceed = ["reads-succeed"];

    "expect finding linearizability": "the run passes only if this checker or rule has a finding"
    Expect::Finding(what) = ["finding" {what: FINDING}];

    "expect checked \"tokens of locks\"": "a checker must list this item among those it checked"
    Expect::Checked(what) = ["checked" {what: free("what a checker has checked")}];

    "expect objects \"Pod default/web-*\"": "Kubernetes must end up with exactly these objects"
    Expect::Objects(objects) = ["objects" {objects: Or(Many(QUOTED), Vec::new())}];

    "expect reconciled": "Kubernetes must end up with the objects that it has without faults"
    Expect::Reconciled = ["reconciled"], needs [crate::capability::Capability::Apps];

    "expect p99 put < 20ms": "limits latency; `outage`, `errors` and `throughput` work alike"
    Expect::Performance(expectation) = [{expectation: PERFORMANCE}];

    "expect n1 exits code=1": "the process must exit by itself"
    Expect::Exits { targets, code, log, within } = [{targets: TARGETS} "exits"
        {code: Opt(Set("code", natural::<i32>()))} {log: Opt(Set("log", QUOTED))} {within: WITHIN}];

    "expect n1 running for=5s": "the process must keep running for this long"
    Expect::Running { targets, lasts } = [{targets: TARGETS} "running" {lasts: FOR}];

    "expect n1 watching prefix=\"/jobs/\"": "the application must resume this activity after faults"
    Expect::Resumes { targets, activity, prefix, except } =
        [{targets: TARGETS} {activity: OneOf("an application's activity", &Activity::WORDS)}
        {prefix: Opt(Set("prefix", QUOTED))} {except: Opt(Set("except", NUMBER))}];

    "expect all ready" or "assert": "the members must serve clients"
    Expect::Ready { targets, within } = [{targets: TARGETS} "ready" {within: WITHIN}];

    "expect n1 log=\"became leader\"": "the member must log this text"
    Expect::Log { targets, text, within } =
        [{targets: TARGETS} {text: Set("log", QUOTED)} {within: WITHIN}];

    "expect n1 no-log=\"panic\" for=1s": "the member must not log this text for this long"
    Expect::NoLog { targets, text, lasts } =
        [{targets: TARGETS} {text: Set("no-log", QUOTED)} {lasts: FOR}];
}

const FOR: Opt<Set<Word<Duration>>> = Opt(Set("for", DURATION));

syntax! {
    const AMONG: Targets;
    targets = ["in" {targets: TARGETS}];
}

syntax! {
    pub const PERFORMANCE: PerformanceExpectation;
    PerformanceExpectation { limit, last } = [{limit: LIMIT} {last: Opt(Set("last", DURATION))}];
}

syntax! {
    const LIMIT: Limit;
    Limit::Outage { below } = ["outage" "<" {below: DURATION}];
    Limit::Errors { of, below } = ["errors" {of: CLASS} "<" {below: PERCENT}];
    Limit::Throughput { of, above } = ["throughput" {of: CLASS} ">" {above: RATE}];
    Limit::Deviation { of, below } = ["stddev" {of: CLASS} "<" {below: DURATION}];
    Limit::Latency { percentile, of, below } =
        [{percentile: PERCENTILE} {of: CLASS} "<" {below: DURATION}];
}

pub const CLASS: OrShown<OneOf<RequestClass>> =
    OrShown(OneOf("a request", &RequestClass::WORDS), RequestClass::All);
const RATE: Word<u64> = Word("a rate like `200/s`", rate, |rate| format!("{rate}/s"));

/// `p99`, `p99.9`, `median` or `max`, in hundredths of a percent.
const PERCENTILE: Custom<u32> = Custom {
    parse: percentile,
    print: |share| match *share {
        PERCENTILE_MAX => " max".to_owned(),
        share => format!(" p{}", show_percent(share).trim_end_matches('%')),
    },
    words: || vec!["max", "median"],
};

fn percentile(parser: &mut Parser) -> Parsed<u32> {
    let column = parser.column();
    let word = parser.peek_word().unwrap_or_default();
    let number = word
        .strip_prefix('p')
        .filter(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    let share = match (word, number) {
        ("max", _) => PERCENTILE_MAX,
        ("median", _) => PERCENTILE_MAX / 2,
        (_, Some(number)) => match percent(&format!("{number}%")) {
            Some(share @ 1..) => share,
            _ => {
                return invalid(
                    column,
                    "a percentile must be above p0 and at most p100, like `p99.9`",
                );
            }
        },
        _ => {
            parser.note_expected("a percentile like `p99`", PERCENTILE.words());
            return Err(Failure::Mismatch);
        }
    };
    parser.advance();
    Ok(share)
}

/// A checker, a rule, or `checker/rule`, or several of them as in `a|b`. The parser does not know
/// the rules of a user's own checker, so it accepts any rule after that checker's name.
pub const FINDING: Custom<String> = custom(finding, |name| TEXT.print(name));
const FINDING_WANTED: &str = "a checker, a rule, or `checker/rule`";

fn finding(parser: &mut Parser) -> Parsed<String> {
    let column = parser.column();
    let named = free(FINDING_WANTED).parse(parser)?;
    for alternative in named.split(Finding::OR) {
        check_finding(parser, alternative).map_err(|problem| Failure::At(column, problem))?;
    }
    Ok(named)
}

/// Checks one checker, rule or `checker/rule`.
fn check_finding(parser: &Parser, named: &str) -> Result<(), Problem> {
    let built_in = (parser.vocabulary.rules)();
    let mut known = parser.vocabulary.checkers.to_vec();
    known.extend(built_in.iter().map(|(checker, _)| checker));
    // Choose the part of the name that can be checked, and the words that are legal for it.
    let word = match named.split_once('/') {
        Some((checker, rule)) if built_in.iter().any(|(owner, _)| *owner == checker) => {
            let of_checker = built_in.iter().filter(|(owner, _)| *owner == checker);
            known = of_checker.map(|(_, rule)| *rule).collect();
            rule
        }
        Some((checker, _)) => checker,
        None => {
            known.extend(built_in.iter().map(|(_, rule)| rule));
            named
        }
    };
    if known.contains(&word) {
        return Ok(());
    }
    let expected = vec![FINDING_WANTED.to_owned()];
    let suggestion = nearest(word, known);
    Err(Problem::Unexpected { expected, found: word.to_owned(), suggestion })
}

/// Rejects `prefix=` for an activity that has no keys.
pub fn check_prefix(_: &Parser, expect: &Expect) -> Valid {
    match expect {
        Expect::Resumes { activity: Activity::Registered | Activity::Watching, .. } => Ok(()),
        Expect::Resumes { prefix: Some(_), .. } => {
            Err("only `registered` and `watching` accept `prefix=`".to_owned())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checked_item_that_looks_like_a_setting_is_printed_in_quotes() {
        assert_eq!(EXPECT.text(&Expect::Checked("a=b".to_owned())), "checked \"a=b\"");
    }
}
