//! A writer is a controller that creates, updates and deletes objects, each write conditional on
//! the version it last saw. Events are leased objects, several per lease.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Blob, Call, Outcome, Range, Time, TxnOp};

use super::KubernetesConfig;
use super::requests::{self, WriteOutcome};
use crate::workload::draw_ttl_s;
use crate::workload::generator::ValueGenerator;
use crate::workload::lease::{Held, granted, is_lease_not_found};

/// A lease is reused for new events during this percentage of its TTL, unless it fills up.
const REUSE_PERCENT: u32 = 20;
const EVENTS_PER_LEASE: u32 = 20;

/// A lease to which new events are attached.
struct EventLease {
    id: i64,
    /// The time from which the lease is not reused.
    until: Time,
    events: u32,
}

/// A slot that writes.
#[derive(Default)]
pub struct Writer {
    generator: ValueGenerator,
    /// The modification revision of each object when this writer last saw it.
    known: BTreeMap<Blob, i64>,
    /// The object of the operation in flight.
    object: Option<Blob>,
    /// An object in an unknown state, to be read next.
    unsure: Option<Blob>,
    lease: Option<EventLease>,
    /// The number of events so far. With `slot`, it makes their names unique.
    events: u64,
    slot: usize,
}

impl Writer {
    /// A writer that has seen no objects.
    pub fn new(prefix: &str, slot: usize) -> Writer {
        Writer { generator: ValueGenerator::new(prefix, slot), slot, ..Writer::default() }
    }

    /// The next request.
    pub fn call(&mut self, config: &KubernetesConfig, now: Time, stream: &mut Stream) -> Call {
        // The object is drawn even if it is not used. Skipping the draw would shift the slot's
        // later random numbers, and so change the run that a seed produces.
        let resource = config.resource(stream.below(config.resources));
        let number = stream.below(config.objects.max(1));
        let object = Blob::text(&format!("{resource}o{number}"));
        if let Some(unsure) = self.unsure.take() {
            self.object = Some(unsure.clone());
            return Call::Range(Range::get(unsure));
        }
        let list = Range::with_prefix(&Blob::text(&resource));
        self.object = None;
        let call = match (stream.below(100), self.known.get(&object)) {
            (0..10, _) => Call::Range(Range::get(object.clone())),
            (10..13, _) => return Call::Range(Range { count_only: true, ..list }),
            (13..17, _) => return Call::Range(Range { serializable: true, ..list }),
            // An object that the writer has not seen is created instead of being changed. Some
            // creations are of objects that it has seen, and so probably conflict.
            (17..32, _) | (32..92, None) => {
                requests::create(&object, self.generator.value(config.object_bytes), 0)
            }
            (32..82, Some(&revision)) => {
                requests::update(&object, self.generator.value(config.object_bytes), revision)
            }
            (82..92, Some(&revision)) => requests::delete(&object, revision),
            _ => return self.event(config, now, stream),
        };
        self.object = Some(object);
        call
    }

    /// Creates an event, or first grants a lease for it.
    fn event(&mut self, config: &KubernetesConfig, now: Time, stream: &mut Stream) -> Call {
        match &mut self.lease {
            Some(lease) if lease.until > now && lease.events < EVENTS_PER_LEASE => {
                lease.events += 1;
                let lease = lease.id;
                self.events += 1;
                let name = format!("{}events/{}-{}", config.prefix, self.slot, self.events);
                requests::create(
                    &Blob::text(&name),
                    self.generator.value(config.object_bytes),
                    lease,
                )
            }
            _ => Call::LeaseGrant { id: 0, ttl_s: draw_ttl_s(config.ttl_s, stream) },
        }
    }

    /// Processes an operation's outcome.
    pub fn completed(&mut self, call: &Call, outcome: &Outcome, now: Time) {
        if let Some(Held { id, ttl_s }) = granted(call, outcome) {
            let reused = Duration::from_secs(ttl_s.max(0) as u64) * REUSE_PERCENT / 100;
            self.lease = Some(EventLease { id, until: now.after(reused), events: 0 });
            return;
        }
        if is_lease_not_found(outcome) {
            self.lease = None;
        }
        let Some(object) = self.object.take() else { return };
        if let Call::Range(_) = call {
            if let Some(found) = requests::found(outcome) {
                self.learn(object, found.first().map(|kv| kv.mod_revision));
            }
            return;
        }
        // A creation is the only write that does not read the object after a conflict.
        let creates = matches!(call, Call::Txn(txn) if txn.failure.is_empty());
        let deletes = matches!(call, Call::Txn(txn)
            if matches!(txn.success.first(), Some(TxnOp::DeleteRange(_))));
        match requests::wrote(outcome) {
            WriteOutcome::Done(_) if deletes => self.learn(object, None),
            WriteOutcome::Done(revision) => self.learn(object, Some(revision)),
            WriteOutcome::Conflict { .. } if creates => self.unsure = Some(object),
            WriteOutcome::Conflict { current, .. } => {
                self.learn(object, current.map(|kv| kv.mod_revision))
            }
            WriteOutcome::Lost => {
                self.known.remove(&object);
                self.unsure = Some(object);
            }
        }
    }

    /// Remembers an object's modification revision, or with `None` that it does not exist.
    fn learn(&mut self, object: Blob, revision: Option<i64>) {
        match revision {
            Some(revision) => self.known.insert(object, revision),
            None => self.known.remove(&object),
        };
    }
}
