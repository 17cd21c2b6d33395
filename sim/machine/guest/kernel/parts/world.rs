//! The guest kernel's side of the protocol with the simulator, over standard input and output.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::scheduler::{NextTurn, Scheduler};
use crate::abi::Errno;
use crate::machine::host;
use crate::outcome::{Channel, Outcome, Stop};
use crate::protocol::{self, Aside, Batch, Call, ELSEWHERE, Event, Field, FileOperation, Reply};
use crate::random::mix;

#[derive(Default)]
pub struct World {
    /// The refusals that the world has been told of.
    refused: BTreeSet<String>,
    /// The calls of this turn.
    outbox: Batch,
    inbox: Vec<u8>,
    /// A hash of the results and times of all system calls so far, which goes into the run's trace.
    hash: u64,
}

impl World {
    /// Makes a call at this virtual time. The world gets it with the next `flush`.
    pub fn tell(&mut self, now: u64, call: &Call) {
        self.outbox.push(&now);
        self.outbox.push(call);
    }

    /// Tells the world, once, that the sandbox "cannot `what`".
    pub fn note_refusal(&mut self, now: u64, what: impl Into<String>) {
        let what = what.into();
        if self.refused.insert(what.clone()) {
            self.tell(now, &Call::Refused { what });
        }
    }

    /// Sends the world a request, and blocks the current thread. When the system call is retried
    /// after the reply has come, this returns the reply or its error. If the reply is `ELSEWHERE`,
    /// the call is retried once more, with the resolved path in `Pending::path`.
    pub fn ask(
        &mut self,
        scheduler: &mut Scheduler,
        call: impl FnOnce(u32) -> Call,
    ) -> Outcome<Reply> {
        match scheduler.call().reply.take().map(|reply| *reply) {
            Some(Reply { errno: ELSEWHERE, path, .. }) => {
                scheduler.call().path = Some(path);
                // The thread waits on no channel, so it retries the call without being woken.
                Err(Stop::Blocked)
            }
            Some(Reply { errno: errno @ 1.., .. }) => Err(Errno(errno).into()),
            Some(reply) => Ok(reply),
            None => {
                let call = call(scheduler.current().id);
                self.tell(scheduler.now(), &call);
                scheduler.block(Channel::Answer)
            }
        }
    }

    /// Like `ask`, for a file operation. It also ends the turn soon, so that the reply is not
    /// delayed.
    pub fn on_disk(
        &mut self,
        scheduler: &mut Scheduler,
        operation: impl FnOnce() -> FileOperation,
    ) -> Outcome<Reply> {
        let reply = self.ask(scheduler, |thread| Call::File { thread, operation: operation() });
        if let Err(Stop::Blocked) = reply {
            scheduler.clock_mut().hurry();
        }
        reply
    }

    /// Hands an answer to the thread with this ID.
    pub fn answer(&mut self, scheduler: &mut Scheduler, thread: u32, reply: Reply) {
        match scheduler.resume_asker(thread) {
            Some(call) => call.reply = Some(Box::new(reply)),
            // The thread was killed meanwhile, so nobody else closes a file that was opened for it.
            // Other replies have the handle 0, whose release does nothing.
            None => self.tell(scheduler.now(), &Call::Release { handle: reply.handle }),
        }
    }

    /// Asks the world something at once, in the middle of a turn.
    pub fn aside(&mut self, request: Aside) -> Vec<u64> {
        send_alone(&Call::Aside { request });
        Field::take(&mut self.await_batch()).expect("the world answers with a list of numbers")
    }

    /// Waits for the world's next batch. Ends the process if the world is gone.
    fn await_batch(&mut self) -> &[u8] {
        protocol::receive(&mut self.inbox, host::read_input).unwrap_or_else(|| host::exit(0))
    }

    /// Adds a word to the hash that ends each turn.
    pub fn record(&mut self, word: u64) {
        self.hash = mix(self.hash, word);
    }

    pub fn end_turn(&mut self, now: u64, NextTurn { ready, deadline }: NextTurn, computed: u64) {
        self.tell(now, &Call::Yield { ready, deadline, hash: self.hash, computed });
        self.flush();
    }

    pub fn flush(&mut self) {
        self.outbox.send(host::write_output);
    }

    /// Waits for a batch, and appends its events. Ends the process if the world is gone.
    pub fn receive(&mut self, events: &mut Vec<Event>) {
        let mut batch = self.await_batch();
        while !batch.is_empty() {
            events.push(Event::take(&mut batch).expect("the world sends only valid events"));
        }
    }
}

/// Ends the guest, because the sandbox "cannot `what`". It needs none of the kernel's state.
pub fn give_up(what: String, stack: Vec<u64>) -> ! {
    end_with(&Call::Unsupported { what, stack })
}

/// Ends the guest, because the thread with this stack spins.
pub fn give_up_spinning(stack: Vec<u64>) -> ! {
    // Without the mappings, the message only lacks the names of functions.
    let maps = host::File::open("/proc/self/maps").map(|file| file.read_all()).unwrap_or_default();
    end_with(&Call::Spins { stack, maps: String::from_utf8_lossy(&maps).into() })
}

fn end_with(call: &Call) -> ! {
    send_alone(call);
    // Wait for the world's next batch, so that writing it does not raise SIGPIPE in the simulator.
    protocol::receive(&mut Vec::new(), host::read_input);
    host::exit(1)
}

/// Sends a call in a batch of its own, ahead of the outbox. Its time is 0, by which
/// `protocol::aside` recognizes an aside.
fn send_alone(call: &Call) {
    let mut batch = Batch::default();
    batch.push(&0_u64);
    batch.push(call);
    batch.send(host::write_output);
}
