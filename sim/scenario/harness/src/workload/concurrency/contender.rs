//! A contender opens a session, enqueues its key, waits for its predecessors, uses the lock or
//! leadership, and releases it.
//!
//! A second slot renews the session's lease. A "careless" contender instead pauses until its lease
//! expires, and then keeps writing until a fencing check stops it. Requests that fail for lack of a
//! leader are retried as new operations. With the `Lock` or `Election` service, the member does the
//! queueing, and the contender waits until its client's timeout.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{
    Blob, Body, Call, ConcurrencyCall, KeyValue, Operation, Outcome, Put, Range, TxnOpReply,
    TxnReply, WatchMessage,
};
use detsim_spec::errors::ELECTION_NOT_LEADER;

use super::recipe::{self, Recipe, Token};
use crate::workload::generator::ValueGenerator;
use crate::workload::lease::{Held, granted, is_lease_not_found};
use crate::workload::{Clients, choose_member, draw_ttl_s, wake_within};

/// Retries of a step before the contender abandons its session.
const RETRIES_MAX: u32 = 5;
/// The delay before a retry.
const AFTER_FAILURE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));
/// How far a careless contender's pause may exceed its lease's TTL.
const TOO_LONG: Duration = Duration::from_secs(2);

/// Settings shared by all contenders.
pub struct ContenderConfig {
    pub recipe: Recipe,
    pub prefix: String,
    /// An offset for slot numbers in values and lease IDs. The checkers tell writes apart by their
    /// values, so these must differ from those of an earlier workload on the same keys.
    pub first_author: usize,
    /// The number of locks or elections.
    pub contests: u64,
    pub ttl_s: (u64, u64),
    pub pause: (Duration, Duration),
    /// How long a contender watches its predecessor before it gives up. Polling has no limit.
    pub wait_timeout: (Duration, Duration),
    /// The maximum number of writes before a release.
    pub writes: u64,
    pub careless_per_10k: u32,
    pub service_per_10k: u32,
}

impl ContenderConfig {
    /// Draws the name of one of the locks or elections.
    pub fn draw_name(&self, stream: &mut Stream) -> String {
        format!("{}{}", self.prefix, stream.below(self.contests.max(1)))
    }

    /// Decides at random whether a session uses etcd's service. With `service=0%` this uses no
    /// random number.
    pub fn calls_service(&self, stream: &mut Stream) -> bool {
        self.service_per_10k > 0 && stream.chance_per_10k(self.service_per_10k)
    }
}

/// A contender's current or next step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    /// Opens a session.
    #[default]
    Grant,
    /// Creates its key.
    Enter,
    /// Looks up its predecessor.
    Look,
    /// Waits for the predecessor's deletion, by watching or polling.
    Wait { revision: i64, watches: bool },
    /// Checks that its own key still exists.
    Confirm,
    /// Uses the lock or leadership `left` more times.
    Hold { left: u64 },
    /// Deletes its key.
    Leave,
    /// Ends its session.
    Revoke,
}

/// The state of one contender. A second slot renews its lease.
#[derive(Default)]
pub struct Contender {
    generator: ValueGenerator,
    step: Step,
    /// The name of the lock or election.
    name: String,
    /// The value of the contender's key.
    value: Blob,
    /// The contender's key, once it exists. Its create revision is 0 while that is unknown.
    token: Option<Token>,
    /// The predecessor's key.
    predecessor: Option<Blob>,
    lease: Option<Held>,
    is_careless: bool,
    calls_service: bool,
    /// Whether a renewal has found that the lease is gone.
    is_lease_gone: bool,
    has_watch: bool,
    /// Its wait for the predecessor has timed out, so it will leave the queue.
    has_given_up: bool,
    /// How often the current step has failed in a row.
    failures: u32,
}

impl Contender {
    /// A contender without a session.
    pub fn new(config: &ContenderConfig, slot: usize) -> Contender {
        let generator = ValueGenerator::new(&config.prefix, config.first_author + slot);
        Contender { generator, ..Contender::default() }
    }

    /// The lease to renew, if any.
    pub fn lease_to_renew(&self) -> Option<Held> {
        self.lease.filter(|_| !self.is_careless && !self.is_lease_gone)
    }

    /// Records that a renewal found the lease gone.
    pub fn note_lease_gone(&mut self, lease: i64) {
        self.is_lease_gone |= self.lease.is_some_and(|held| held.id == lease);
    }

    /// Handles the slot's timer.
    pub fn woken(&mut self, slot: usize, config: &ContenderConfig, clients: &mut dyn Clients) {
        if self.has_watch {
            self.has_given_up = true;
            clients.close(slot);
            return;
        }
        let call = self.next_call(config, clients.stream(slot));
        // The member is drawn before the timeout. Both come from the slot's random stream, so
        // another order would change the run that a seed produces.
        let member = choose_member(slot, clients);
        if matches!(call, Call::Watch(_)) {
            self.has_watch = true;
            wake_within(slot, config.wait_timeout, clients);
        }
        clients.invoke(slot, member, call);
    }

    /// Closes the watch once the predecessor is deleted.
    pub fn watched(&mut self, slot: usize, message: &WatchMessage, clients: &mut dyn Clients) {
        if message.events.iter().any(|event| event.is_delete) {
            clients.close(slot);
        }
    }

    /// Handles a completed operation and schedules the next.
    pub fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        config: &ContenderConfig,
        clients: &mut dyn Clients,
    ) {
        self.has_watch = false;
        let has_advanced = self.advance(&operation.call, outcome, config, clients.stream(slot));
        if has_advanced {
            self.failures = 0;
        } else {
            self.failures += 1;
            if self.failures > RETRIES_MAX {
                self.begin_again();
            }
        }
        let is_watching = matches!(self.step, Step::Wait { watches: true, .. });
        let pause = match self.lease {
            _ if !has_advanced => AFTER_FAILURE,
            // A careless contender outwaits its lease before its last write.
            Some(held) if self.is_careless && matches!(self.step, Step::Hold { left: 1 }) => {
                let ttl = Duration::from_secs(held.ttl_s as u64);
                (ttl, ttl + TOO_LONG)
            }
            _ if is_watching => (Duration::ZERO, Duration::from_millis(1)),
            _ => config.pause,
        };
        wake_within(slot, pause, clients);
    }

    /// Abandons the session. Its lease is not renewed any more, and so expires if it still exists.
    fn begin_again(&mut self) {
        self.step = Step::Grant;
        self.token = None;
        self.lease = None;
        self.is_lease_gone = false;
        self.failures = 0;
        self.has_given_up = false;
    }

    /// The request of the current step, if the service has one for it.
    fn service_call(&mut self, recipe: Recipe) -> Option<ConcurrencyCall> {
        let contender =
            detsim_record::Contender { name: Blob::text(&self.name), lease: self.lease?.id };
        let create_revision = self.token.as_ref().map_or(0, |token| token.create_revision);
        Some(match (recipe, self.step) {
            (Recipe::Lock, Step::Enter) => ConcurrencyCall::Lock(contender),
            (Recipe::Lock, Step::Leave) => ConcurrencyCall::Unlock(contender),
            (Recipe::Election, Step::Enter) => {
                // Each attempt has a new value, because a repeated campaign may find its key with
                // the value of the last attempt.
                ConcurrencyCall::Campaign { contender, value: self.generator.value(0) }
            }
            (Recipe::Election, Step::Hold { .. }) => {
                let value = self.generator.value(0);
                ConcurrencyCall::Proclaim { contender, create_revision, value }
            }
            (Recipe::Election, Step::Leave) => {
                ConcurrencyCall::Resign { contender, create_revision }
            }
            _ => return None,
        })
    }

    /// The request of the current step.
    fn next_call(&mut self, config: &ContenderConfig, stream: &mut Stream) -> Call {
        if self.calls_service
            && let Some(requested) = self.service_call(config.recipe)
        {
            return Call::Concurrency(Box::new(requested));
        }
        let lease = self.lease.map_or(0, |held| held.id);
        match (self.step, &self.token) {
            (Step::Enter, _) => recipe::enter(config.recipe, &self.name, lease, self.value.clone()),
            (Step::Look, Some(token)) => recipe::predecessor(&self.name, token),
            (Step::Wait { revision, watches }, Some(token)) => match &self.predecessor {
                Some(key) if watches => recipe::await_change(key, revision),
                _ => recipe::predecessor(&self.name, token),
            },
            (Step::Confirm, Some(token)) => Call::Range(Range::get(token.key.clone())),
            (Step::Hold { .. }, Some(token)) => {
                let token = token.clone();
                self.write(&token, lease, config.recipe, stream)
            }
            (Step::Leave, Some(token)) => recipe::leave(config.recipe, token),
            (Step::Revoke, _) => Call::LeaseRevoke { id: lease },
            (Step::Grant, _) => self.grant(config, stream),
            (_, None) => unreachable!("a contender in the queue has a token"),
        }
    }

    /// Draws how a new session behaves, and returns the request for its lease.
    fn grant(&mut self, config: &ContenderConfig, stream: &mut Stream) -> Call {
        self.begin_again();
        self.name = config.draw_name(stream);
        self.is_careless = stream.chance_per_10k(config.careless_per_10k);
        self.calls_service = config.calls_service(stream);
        self.value = match config.recipe {
            Recipe::Lock => Blob::default(),
            Recipe::Election => self.generator.value(0),
        };
        let ttl_s = draw_ttl_s(config.ttl_s, stream);
        Call::LeaseGrant { id: self.generator.lease(), ttl_s }
    }

    /// A request made while holding the lock or leadership.
    fn write(&mut self, token: &Token, lease: i64, recipe: Recipe, stream: &mut Stream) -> Call {
        let value = self.generator.value(0);
        let shared = |what: &str| Blob::text(&format!("{}-{what}", self.name));
        match recipe {
            Recipe::Election => {
                let put = Put { key: token.key.clone(), value, lease, ..Put::default() };
                recipe::fenced(token, put)
            }
            Recipe::Lock => match stream.below(10) {
                0..6 => recipe::fenced(token, Put::new(shared("guarded"), value)),
                6..8 => Call::Put(Put::new(shared("open"), value)),
                _ => Call::Range(Range::get(shared("guarded"))),
            },
        }
    }

    /// Chooses the next step from an outcome. Returns false if the step has failed and must be
    /// retried.
    fn advance(
        &mut self,
        call: &Call,
        outcome: &Outcome,
        config: &ContenderConfig,
        stream: &mut Stream,
    ) -> bool {
        if is_lease_not_found(outcome) || (self.is_lease_gone && !self.is_careless) {
            self.begin_again();
            return true;
        }
        let body = match outcome {
            Outcome::Ok(reply) => Some((&reply.body, reply.header.revision)),
            _ => None,
        };
        match (self.step, body) {
            // A lease that may not exist is not used, so a failed grant is repeated with another.
            (Step::Grant, Some(_)) => {
                self.lease = granted(call, outcome);
                self.step = Step::Enter;
            }
            (Step::Enter, Some((Body::Txn(reply), revision))) => {
                self.entered(reply, revision, config, stream);
            }
            (Step::Enter, Some((Body::Acquired { key, create_revision }, _))) => {
                self.token =
                    Some(Token { key: key.clone(), create_revision: create_revision.unwrap_or(0) });
                self.step = match create_revision {
                    Some(_) => draw_hold(config, stream),
                    None => Step::Confirm,
                };
            }
            (Step::Look | Step::Wait { .. }, _) if self.has_given_up => {
                self.step = Step::Leave;
            }
            (Step::Look | Step::Wait { .. }, Some((Body::Range(reply), revision))) => {
                self.looked_up(reply.kvs.first(), revision, config, stream);
            }
            // However the watch has ended, an earlier contender may remain, so the contender looks
            // again.
            (Step::Wait { watches: true, .. }, _) => self.step = Step::Look,
            (Step::Confirm, Some((Body::Range(reply), _))) => {
                self.confirmed(reply.kvs.first(), config, stream);
            }
            // A use that fails is not repeated. It ends the session only if it shows that the
            // contender has lost its key, by a failed fence or by the service's refusal.
            (Step::Hold { left }, _) => {
                let is_stopped = matches!(body, Some((Body::Txn(reply), _)) if !reply.succeeded)
                    || matches!(outcome, Outcome::Fail(text) if text == ELECTION_NOT_LEADER);
                if is_stopped {
                    self.begin_again();
                } else {
                    self.step = if left > 1 { Step::Hold { left: left - 1 } } else { Step::Leave };
                }
            }
            (Step::Leave, Some(_)) => {
                self.token = None;
                self.has_given_up = false;
                // Half of the contenders queue again with the same lease. A careless one cannot,
                // because nobody renews its lease.
                let stays = stream.one_in(2) && !self.is_careless;
                self.step = if stays { Step::Enter } else { Step::Revoke };
            }
            (Step::Revoke, Some(_)) => self.begin_again(),
            // The request has failed, or its reply is not of the kind that the step needs.
            _ => return false,
        }
        true
    }

    /// Handles the read of the contender's own key. The `Lock` service returns no fencing token, so
    /// the token is taken from this read.
    fn confirmed(&mut self, own: Option<&KeyValue>, config: &ContenderConfig, stream: &mut Stream) {
        match (own, &mut self.token) {
            (Some(own), Some(token)) if token.create_revision == own.create_revision => {
                self.step = draw_hold(config, stream);
            }
            // The key may stem from an earlier call that timed out, and may have been deleted and
            // put again since the response. So the contender looks for predecessors before it uses
            // the lock.
            (Some(own), Some(token)) if token.create_revision == 0 => {
                token.create_revision = own.create_revision;
                self.step = Step::Look;
                self.predecessor = None;
            }
            _ => self.begin_again(),
        }
    }

    /// Handles the reply to `Enter`. For a lock, the reply also names the current owner.
    fn entered(
        &mut self,
        reply: &TxnReply,
        revision: i64,
        config: &ContenderConfig,
        stream: &mut Stream,
    ) {
        let key = recipe::contender(&self.name, self.lease.map_or(0, |held| held.id));
        let first = |index: usize| match reply.responses.get(index) {
            Some(TxnOpReply::Range { reply, .. }) => reply.kvs.first(),
            _ => None,
        };
        // The first response is a read only if the key existed. The second one reads the owner.
        let create_revision = first(0).map_or(revision, |kv| kv.create_revision);
        let owns = first(1).is_some_and(|kv| kv.key == key);
        self.token = Some(Token { key, create_revision });
        self.predecessor = None;
        self.step = Step::Look;
        if owns {
            self.looked_up(None, revision, config, stream);
        }
    }

    /// Handles the predecessor lookup: waits if there is one, otherwise proceeds.
    fn looked_up(
        &mut self,
        predecessor: Option<&KeyValue>,
        revision: i64,
        config: &ContenderConfig,
        stream: &mut Stream,
    ) {
        self.step = match predecessor {
            Some(kv) => {
                self.predecessor = Some(kv.key.clone());
                // Two waits in three use a watch, as etcd's client does. The third one polls.
                Step::Wait { revision, watches: stream.below(3) != 0 }
            }
            // The session may have expired during the wait. etcd's `Mutex` therefore reads its own
            // key again after a wait, whereas its `Election` does not.
            None if self.predecessor.is_some() && config.recipe == Recipe::Lock => Step::Confirm,
            None => draw_hold(config, stream),
        };
    }
}

/// Draws how often a contender uses the lock or leadership that it has just got.
fn draw_hold(config: &ContenderConfig, stream: &mut Stream) -> Step {
    Step::Hold { left: 1 + stream.below(config.writes.max(1)) }
}
