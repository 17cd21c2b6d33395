//! An election observer reads the current leader, then either watches the contenders from that
//! revision or reads again. With the `Election` service, it calls `Leader` or `Observe` in
//! place of the read.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_record::{Blob, Call, ConcurrencyCall, Outcome, Watch};

use super::contender::ContenderConfig;
use super::recipe;
use crate::workload::{Clients, send, wake_within};

/// How long an observer's watch stays open.
const OPEN: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

/// A slot that observes.
#[derive(Debug, Default)]
pub struct Observer {
    /// The revision at which the election was read, if the slot watches it next.
    read_at: Option<i64>,
    /// The name of the election that the slot has read last.
    election: String,
    has_watch: bool,
}

impl Observer {
    /// Closes the slot's watch if it is open, and otherwise sends the next request.
    pub fn woken(&mut self, slot: usize, config: &ContenderConfig, clients: &mut dyn Clients) {
        if self.has_watch {
            clients.close(slot);
            return;
        }
        let call = match self.read_at.take() {
            Some(revision) => {
                let range = recipe::contenders(&self.election, 0);
                self.has_watch = true;
                wake_within(slot, OPEN, clients);
                Call::Watch(Watch {
                    key: range.key,
                    range_end: range.range_end,
                    start_revision: revision + 1,
                    prev_kv: true,
                    ..Watch::default()
                })
            }
            None => {
                let stream = clients.stream(slot);
                self.election = config.draw_name(stream);
                let name = Blob::text(&self.election);
                if !config.calls_service(stream) {
                    Call::Range(recipe::contenders(&self.election, 1))
                } else if stream.one_in(4) {
                    Call::Concurrency(Box::new(ConcurrencyCall::Observe { name }))
                } else {
                    Call::Concurrency(Box::new(ConcurrencyCall::Leader { name }))
                }
            }
        };
        send(slot, call, clients);
    }

    /// Handles a completed operation and schedules the next.
    pub fn completed(
        &mut self,
        slot: usize,
        outcome: &Outcome,
        config: &ContenderConfig,
        clients: &mut dyn Clients,
    ) {
        let was_watch = std::mem::take(&mut self.has_watch);
        // Half of the successful reads are followed by a watch.
        if !was_watch
            && let Outcome::Ok(reply) = outcome
            && clients.stream(slot).one_in(2)
        {
            self.read_at = Some(reply.header.revision);
        }
        wake_within(slot, config.pause, clients);
    }
}
