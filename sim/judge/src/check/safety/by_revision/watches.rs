//! Checks that a server's watches deliver every known change once, in order, and in the end.

use std::collections::BTreeSet;

use detsim_record::{
    Blob, Call, Event, History, MemberIndex, Operation, Rule, Time, Watch, Watched,
};
use detsim_spec::model::Span;
use detsim_spec::watches::{delivered_up_to, responses};

use super::changes::{Change, Changes};
use super::{Server, Wrong};
use crate::check::report::Report;

/// A watch with its messages.
pub(super) struct Received<'a> {
    pub call: &'a Operation,
    watch: &'a Watch,
    messages: Vec<&'a Watched>,
}

/// The watches among some calls.
pub(super) fn of<'a>(all: &'a History, calls: &[&'a Operation]) -> Vec<Received<'a>> {
    let mut messages = responses(all);
    let watches = calls.iter().filter_map(|call| match &call.call {
        Call::Watch(watch) => Some(Received { call, watch, messages: messages.remove(&call.id)? }),
        _ => None,
    });
    watches.collect()
}

impl<'a> Received<'a> {
    pub fn events(&self) -> impl Iterator<Item = (Time, &'a Event)> {
        self.messages.iter().flat_map(|it| it.message.events.iter().map(|event| (it.at, event)))
    }

    /// Adds the changes that its events show.
    pub fn learn(&self, changes: &mut Changes<'a>) -> Result<(), (Time, Wrong)> {
        self.events().try_for_each(|(at, Event { is_delete, kv, .. })| {
            let learned =
                changes.learn(&kv.key, kv.mod_revision, Change::of(*is_delete, &kv.value));
            learned.map_err(|text| (at, (Rule::WrongEvent, text, kv.mod_revision)))
        })
    }

    pub fn check(&self, server: &Server<'_>, report: &mut Report) -> Result<(), (Time, Wrong)> {
        let mut owed = self.owed(&server.changes);
        for Watched { at, message, .. } in &self.messages {
            let wrong = |rule, text, revision| Err((*at, (rule, text, revision)));
            let missed = |owed: &BTreeSet<(i64, &Blob)>, up_to| match owed.first() {
                Some((revision, key)) if *revision <= up_to => {
                    let text = format!("skips the change of {key:?} at revision {revision}");
                    wrong(Rule::Reliable, text, *revision)
                }
                _ => Ok(()),
            };
            for Event { kv, .. } in &message.events {
                missed(&owed, kv.mod_revision - 1)?;
                if !owed.remove(&(kv.mod_revision, &kv.key)) {
                    return wrong(
                        Rule::WrongEvent,
                        format!(
                            "delivers the change of {:?} at revision {} twice, or unasked",
                            kv.key, kv.mod_revision
                        ),
                        kv.mod_revision,
                    );
                }
            }
            // Such a notification may be meant for the older watches of the stream.
            if !message.progress || message.revision > self.messages[0].message.revision {
                missed(&owed, delivered_up_to(message).unwrap_or(0))?;
            }
        }
        let Some((until, due)) = self.due(server) else { return Ok(()) };
        report.count(&[Rule::Undelivered], 1);
        owed.first().filter(|(revision, _)| *revision <= due).map_or(Ok(()), |(revision, key)| {
            let text = format!("never delivers the change of {key:?} at revision {revision}");
            Err((until, (Rule::Undelivered, text, *revision)))
        })
    }

    /// The known changes that it must deliver.
    fn owed<'c>(&self, changes: &'c Changes<'_>) -> BTreeSet<(i64, &'c Blob)> {
        let Watch { key, range_end, start_revision, no_put, no_delete, .. } = self.watch;
        let first_event = self.events().next().map_or(i64::MAX, |(_, it)| it.kv.mod_revision);
        let first = match (*start_revision, self.messages[0].message.revision) {
            // A proxy that joins it to another watch need not say where it begins.
            (0, 0) => first_event,
            (0, created) => first_event.min(created.saturating_add(1)),
            (start, _) => start,
        };
        let is_wanted =
            |change: &Change<'_>| !if *change == Change::Delete { no_delete } else { no_put };
        let all = changes.within(Span::new(key, range_end)).flat_map(|(key, of_key)| {
            of_key.range(first..).filter(|it| is_wanted(it.1)).map(move |(at, _)| (*at, key))
        });
        all.collect()
    }

    /// If it stayed open long after the last fault: until when, and the revision that was due then.
    fn due(&self, server: &Server<'_>) -> Option<(Time, i64)> {
        let until = server.history.ended.min(self.call.completed);
        let healed = undisturbed_since(server.history, self.call.member, until)?;
        let since = until.before(server.history.recovery_within(until));
        // A proxy that backs off exponentially may wait as long again as the faults have lasted.
        let reconnected = healed.after(healed.since(Time::ZERO));
        let is_due = reconnected.max(self.messages[0].at) <= since;
        is_due.then(|| (until, server.floor(&Operation { invoked: since, ..self.call.clone() })))
    }
}

/// Since when there has been no fault, and all that a server may depend on has run: every member,
/// since a proxy may know only one, and its callees. Unlike for `Health`, clients may come and go.
fn undisturbed_since(history: &History, server: MemberIndex, until: Time) -> Option<Time> {
    let callees = &history.app_on(server)?.callees;
    let facts = history.facts();
    // After these, a watch may never learn that its connection is gone.
    if facts.processes.power_losses.iter().any(|(at, _)| *at < until)
        || facts.faults.instant.iter().any(|fault| fault.at < until)
    {
        return None;
    }
    facts.undisturbed_since(until, |host| history.app_on(host).is_none() || callees.contains(&host))
}
