//! Implements `expect objects`, which waits until a Kubernetes controller has created exactly the
//! given objects.

use std::time::Duration;

use detsim_record::kubernetes::{Object, REGISTRY};
use detsim_record::{Call, DeleteRange, Deviation, DeviationKind, Time, words};

use super::resumption::read_prefix;
use crate::cluster::member::{Member, Restart};
use crate::run::runner::Runner;
use crate::stop::Stop;

/// How long a controller may take. After a minute of failures, its backoff is about a minute.
const PATIENCE: Duration = Duration::from_secs(180);
/// The interval between reads. The objects must be as expected in two consecutive reads.
const POLL: Duration = Duration::from_secs(4);
/// The number of differences that a message lists at most.
const SHOWN: usize = 3;
/// The length to which a message shortens the content of an object.
const CONTENT_SHOWN: usize = 120;

/// How a stored object differs from the expected ones. The variants are sorted so that a flaw that
/// probably causes others comes first. The record gets a variant's name in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Flaw {
    Finalizer,
    Duplicate,
    Missing,
    Orphan,
    Outdated,
}

/// One difference between the stored objects and the expected ones.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Difference {
    flaw: Flaw,
    /// The object's kind and name.
    object: String,
    /// What is wrong with the object, such as "is missing".
    what: String,
}

/// Does the work of the Kubernetes garbage collector, which is not part of the API server. Returns
/// the objects that are not garbage. Garbage with a finalizer is left in etcd, because Kubernetes
/// would not delete it at once either.
pub fn collect_garbage(runner: &mut Runner<'_>) -> Result<Vec<Object>, Stop> {
    let is_read = read_prefix(runner, REGISTRY)?;
    if !is_read {
        return Err(Stop::CutShort(
            "the Kubernetes objects cannot be checked, because etcd does not respond".into(),
        ));
    }
    let keys = runner.history.registry_reads().last().expect("they were read").to_vec();
    for garbage in Object::garbage(&keys) {
        if Object::read(garbage).is_some_and(|object| object.metadata("finalizers").is_null()) {
            let delete = DeleteRange::key(garbage.key.clone());
            let via = runner.control().any_ready(None);
            runner.query(via, Call::DeleteRange(delete))?;
        }
    }
    Ok(Object::all(&keys))
}

/// Fails unless the stored objects become the expected ones in time, and are still so at the next
/// read. The statement is impossible while a fault is active or a controller is down.
pub fn expect_objects(runner: &mut Runner<'_>, expected: &[String]) -> Result<(), Stop> {
    // A controller is an application with `restart=`. One that is down counts as stopped, unless it
    // is marked to be started again.
    let is_stopped = |host: &Member| {
        host.restart_delay().is_some() && !host.is_up() && host.restart != Restart::ByHeal
    };
    let has_fault =
        runner.history.facts().faults.lasting.iter().any(|fault| fault.to == Time::NEVER);
    if has_fault || runner.cluster.members.iter().any(is_stopped) {
        let why = "a fault is still active, or a controller is down: add `heal` and `start` \
             before this line";
        return Err(Stop::Impossible(why.to_owned()));
    }
    let until = runner.world.now().after(PATIENCE);
    let mut was_right = false;
    loop {
        runner.pass(POLL)?;
        let found = differences(&collect_garbage(runner)?, expected);
        if found.is_empty() && was_right {
            runner.execution.met.push("Kubernetes held the expected objects".to_owned());
            return Ok(());
        }
        was_right = found.is_empty();
        if !was_right && runner.world.now() >= until {
            runner.execution.deviations.push(deviation(runner, &found, until));
            return Err(Stop::Failed);
        }
    }
}

/// The deviation for the differences that were left at the time `until`. There must be at least
/// one.
fn deviation(runner: &Runner<'_>, found: &[Difference], until: Time) -> Deviation {
    let history = &runner.history;
    let Difference { flaw, object, .. } = &found[0];
    let kind = object.split(' ').next().unwrap_or_default();
    let mut clauses = Vec::from_iter(
        found
            .iter()
            .take(SHOWN)
            .map(|difference| format!("{} {}", difference.object, difference.what)),
    );
    if found.len() > SHOWN {
        clauses.push(format!("{} more differ", found.len() - SHOWN));
    }
    // The deviation is attributed to the running application that has written last.
    let requests = history.api_server().into_iter().flat_map(|server| server.api_requests());
    let mut writes = requests.rev().filter(|(_, request)| request.kind() == "write");
    let running_app = |user: &str| {
        runner.cluster.index_of(user).ok().filter(|host| runner.cluster[*host].is_up())
    };
    let last_write = writes.find_map(|(at, request)| Some((at, running_app(&request.user)?)));
    // The HTML report opens at this time, which is just after the last fault or write.
    let at = history.facts().disturbances().chain(last_write.map(|(at, _)| at)).max();
    Deviation {
        apps: Vec::from_iter(last_write.map(|(_, host)| host)),
        detail: Some(format!("{} {kind}", format!("{flaw:?}").to_lowercase())),
        ..Deviation::new(
            at.map_or(until, |at| at.after(POLL)),
            DeviationKind::OtherObjects,
            clauses.join("; "),
        )
    }
}

/// Compares the stored objects with the entries of `expect objects`, and sorts the differences by
/// their flaws. An entry such as `Pod web` stands for exactly that object, `Pod web-*` for one
/// object with that prefix, and `Pod web-**` for any number of them. A suffix ` #DIGEST` also fixes
/// the content of a single object.
fn differences(stored: &[Object], expected: &[String]) -> Vec<Difference> {
    let mut found = Vec::new();
    let mut add = |flaw, object: &str, what: String| {
        found.push(Difference { flaw, object: object.to_owned(), what });
    };
    let covers = |pattern: &str, object: &Object| {
        if pattern.ends_with('*') {
            object.name().starts_with(pattern.trim_end_matches('*'))
        } else {
            object.name() == pattern
        }
    };
    let mut entries =
        Vec::from_iter(expected.iter().map(|entry| entry.split_once(" #").unwrap_or((entry, ""))));
    // Narrower patterns are matched first, so that a wider one does not take their objects.
    entries.sort_by_key(|(name, _)| (name.matches('*').count(), std::cmp::Reverse(name.len())));
    let mut others = Vec::from_iter(stored);
    for &(name, digest) in &entries {
        if name.ends_with("**") {
            others.retain(|object| !covers(name, object));
        } else if let Some(index) = others.iter().position(|object| covers(name, object)) {
            let object = others.remove(index);
            if !digest.is_empty() && digest != object.digest() {
                let content = words::cut(&object.content(), CONTENT_SHOWN);
                add(Flaw::Outdated, name, format!("has another content: {content}"));
            }
        } else {
            add(Flaw::Missing, name, "is missing".to_owned());
        }
    }
    for object in others {
        let name = object.name();
        if object.metadata("deletionTimestamp").is_string() {
            let what = format!("is still held by the finalizers {}", object.metadata("finalizers"));
            add(Flaw::Finalizer, &name, what);
        } else if entries.iter().any(|(pattern, _)| covers(pattern, object)) {
            add(Flaw::Duplicate, &name, "is a duplicate".to_owned());
        } else {
            add(Flaw::Orphan, &name, "is left over".to_owned());
        }
    }
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use detsim_record::{Blob, KeyValue};

    use super::*;

    #[test]
    fn each_flaw_is_told_from_the_others() {
        let stored = |name: &str, metadata: &str| {
            let json = format!(
                r#"{{"kind":"Pod","metadata":{{"name":"{name}","uid":"{name}"{metadata}}}}}"#
            );
            KeyValue { value: Blob::text(&json), ..KeyValue::default() }
        };
        let objects = Object::all(&[
            stored("web-a", ""),
            stored("web-b", ""),
            stored("old", ""),
            stored("held", r#","deletionTimestamp":"now""#),
            stored("garbage", r#","ownerReferences":[{"uid":"gone"}]"#),
            stored("job-1", ""),
            stored("db", ""),
        ]);
        let expected = ["Pod web-*", "Pod job-**", "Pod new", "Pod db #123456"].map(str::to_owned);
        let found = differences(&objects, &expected);
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| (it.flaw, it.object.as_str()))),
            [
                (Flaw::Finalizer, "Pod held"),
                (Flaw::Duplicate, "Pod web-b"),
                (Flaw::Missing, "Pod new"),
                (Flaw::Orphan, "Pod old"),
                (Flaw::Outdated, "Pod db"),
            ]
        );
    }
}
