//! A candidate in Kubernetes-style leader election. A record names the leader, which renews it. A
//! candidate that sees no change for the record's lifetime takes over. Every write compares the
//! modification revision, so the record, not the clock, decides who leads.

use std::time::Duration;

use detsim_record::{Blob, Call, KeyValue, Outcome, Range, Time};

use super::requests::{self, WriteOutcome};
use crate::workload::generator::ValueGenerator;

/// How long the record stays valid without a renewal.
const LEASE_DURATION: Duration = Duration::from_secs(3);
/// How often the leader renews the record and the others poll it.
pub const EVERY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(900));

/// A slot that competes for leadership.
#[derive(Default)]
pub struct Candidate {
    generator: ValueGenerator,
    record: Blob,
    /// The last value that this candidate has written, or may have written.
    own: Option<Blob>,
    /// The value of the write in flight.
    in_flight: Option<Blob>,
    /// The record as last seen, and when that version was first seen.
    seen: Option<(KeyValue, Time)>,
    /// Whether the last read has found no record.
    is_missing: bool,
}

impl Candidate {
    /// A candidate for the record under this prefix.
    pub fn new(prefix: &str, slot: usize) -> Candidate {
        Candidate {
            generator: ValueGenerator::new(prefix, slot),
            record: Blob::text(&format!("{prefix}leases/manager")),
            ..Candidate::default()
        }
    }

    /// The next request: a read of the record, or a write if the record is missing, expired or the
    /// candidate's own.
    pub fn call(&mut self, now: Time) -> Call {
        if std::mem::take(&mut self.is_missing) {
            let value = self.next_value();
            return requests::create(&self.record, value, 0);
        }
        let Some((kv, since)) = &self.seen else {
            return Call::Range(Range::get(self.record.clone()));
        };
        let is_own = self.own.as_ref() == Some(&kv.value);
        if !is_own && now.since(*since) < LEASE_DURATION {
            return Call::Range(Range::get(self.record.clone()));
        }
        let revision = kv.mod_revision;
        let value = self.next_value();
        requests::update(&self.record, value, revision)
    }

    fn next_value(&mut self) -> Blob {
        let value = self.generator.value(0);
        self.in_flight = Some(value.clone());
        value
    }

    /// Processes an operation's outcome.
    pub fn completed(&mut self, outcome: &Outcome, now: Time) {
        let Some(value) = self.in_flight.take() else {
            match requests::found(outcome) {
                Some([current, ..]) => self.see(current.clone(), now),
                Some([]) => {
                    self.seen = None;
                    self.is_missing = true;
                }
                None => {}
            }
            return;
        };
        match requests::wrote(outcome) {
            WriteOutcome::Done(mod_revision) => {
                self.own = Some(value.clone());
                self.see(KeyValue { value, mod_revision, ..KeyValue::default() }, now);
            }
            WriteOutcome::Conflict { current: Some(current), .. } => self.see(current, now),
            // A creation has lost a race, and the record is read next. The workload never deletes
            // the record. If another client does, a candidate that has seen it keeps trying to
            // update it.
            WriteOutcome::Conflict { current: None, .. } => {}
            // The write may have taken effect, so read the record again.
            WriteOutcome::Lost => {
                self.own = Some(value);
                self.seen = None;
            }
        }
    }

    /// Notes the record's current version. Its lifetime starts again only if it has changed.
    fn see(&mut self, current: KeyValue, now: Time) {
        if self.seen.as_ref().is_none_or(|(seen, _)| seen.mod_revision != current.mod_revision) {
            self.seen = Some((current, now));
        }
    }
}
