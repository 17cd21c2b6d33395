//! The guest kernel's side of the protocol with the simulator, over standard input and output.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use crate::abi::Errno;
use crate::machine::{baton, entry, host, user};
use crate::protocol::{self, Aside, Batch, Call, ELSEWHERE, Event, Field, NEVER, Reply};
use crate::random::Randomness;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome, Stop};

/// Ends the guest, because the sandbox "cannot `what`". It needs none of the kernel's state.
pub fn give_up(what: String, stack: Vec<u64>) -> ! {
    send_alone(&Call::Unsupported { what, stack });
    // A last question must not earn the world a SIGPIPE.
    protocol::receive(&mut Vec::new(), |to| host::read(0, to));
    host::exit(1)
}

fn send_alone(call: &Call) {
    let mut batch = Batch::default();
    batch.push(&0_u64);
    batch.push(call);
    batch.send(|bytes| host::write_all(1, bytes));
}

impl Kernel {
    /// Asks the world something at once, in the middle of a turn.
    pub fn aside(&mut self, request: Aside) -> Vec<u64> {
        send_alone(&Call::Aside { request });
        let answer = protocol::receive(&mut self.inbox, |to| host::read(0, to));
        answer.and_then(|mut it| Field::take(&mut it)).unwrap_or_else(|| host::exit(0))
    }

    /// Makes a call at the current time.
    pub fn tell(&mut self, call: &Call) {
        self.outbox.push(&self.clock.now);
        self.outbox.push(call);
    }

    /// Makes a call for the current thread, which waits. When it tries again, returns the answer.
    pub fn ask(&mut self, call: impl FnOnce(u32) -> Call) -> Outcome<Reply> {
        match self.threads.call().reply.take().map(|it| *it) {
            Some(Reply { errno: ELSEWHERE, path, .. }) => {
                self.threads.call().path = Some(path);
                Err(Stop::Blocked)
            }
            Some(Reply { errno: errno @ 1.., .. }) => Err(Errno(errno).into()),
            Some(reply) => Ok(reply),
            None => {
                let call = call(self.threads.current().id);
                self.tell(&call);
                self.block(Channel::Answer)
            }
        }
    }

    /// Ends the turn soon, because a thread waits for an answer that should take microseconds.
    pub fn hurry(&mut self) {
        self.clock.horizon = self.clock.horizon.min(self.clock.now + 20_000);
    }

    pub fn end_turn(&mut self, ready: u64, deadline: u64) {
        self.tell(&Call::Yield { ready, deadline, hash: self.hash });
        self.outbox.send(|bytes| host::write_all(1, bytes));
        self.await_turn();
    }

    /// Ends the program. Its memory stays for the world to hash, until that ends the process.
    pub fn exit(&mut self, code: i32, signal: u32) -> ! {
        self.tell(&Call::Exit { code, signal });
        self.outbox.send(|bytes| host::write_all(1, bytes));
        self.await_turn();
        unreachable!("a program that has ended has no turn")
    }

    /// Takes the world's events, up to the next turn.
    pub fn await_turn(&mut self) {
        let mut inbox = core::mem::take(&mut self.inbox);
        let mut events = Vec::new();
        loop {
            let batch = protocol::receive(&mut inbox, |to| host::read(0, to));
            let mut batch = batch.unwrap_or_else(|| host::exit(0));
            events.extend(core::iter::from_fn(|| Event::take(&mut batch)));
            match events.pop() {
                Some(Event::Run { clocks }) => break self.clock.begin_turn(clocks),
                Some(Event::HashMemory {}) => {
                    self.breakpoints.remove_all();
                    let is_emulated = self.program.patched & protocol::SYSCALL != 0;
                    // There is no address space before the first turn.
                    let hash = self
                        .space
                        .all
                        .get(self.space.index)
                        .map_or(0, |it| it.memory.hash(is_emulated));
                    self.tell(&Call::Yield { ready: NEVER, deadline: NEVER, hash });
                    self.outbox.send(|bytes| host::write_all(1, bytes));
                }
                Some(Event::Collect {}) => {
                    self.write_back_all();
                    self.outbox.send(|bytes| host::write_all(1, bytes));
                }
                Some(Event::Fork { input, output }) => {
                    if let Some(process) = self.fork(&input, &output) {
                        self.tell(&Call::Forked { process });
                        self.outbox.send(|bytes| host::write_all(1, bytes));
                    }
                }
                _ => unreachable!("a batch ends with a question"),
            }
        }
        self.inbox = inbox;
        events.into_iter().for_each(|event| self.handle(event));
    }

    /// Copies the process. Returns the copy's ID, 0 if that is impossible, and in the copy `None`.
    fn fork(&mut self, input: &str, output: &str) -> Option<u32> {
        let pipes = (host::File::open(input), host::File::open_for_writing(output));
        let mapped = self.inodes_to_copy().filter(|_| !baton::is_shared());
        let ((Ok(input), Ok(output)), Some(mapped)) = (pipes, mapped) else {
            return Some(0);
        };
        // Linux would let both processes share the page cache.
        let caches = Vec::from_iter(mapped.iter().map(|it| self.files.copy_page_cache(*it)));
        match host::fork() {
            Ok(0) => {}
            copy => return Some(copy.unwrap_or(0) as u32),
        }
        input.become_descriptor(0);
        output.become_descriptor(1);
        entry::watch_for_spinning();
        for (inode, cache) in mapped.into_iter().zip(caches) {
            self.space.memory.map_again(inode, &cache);
            self.files.replace_page_cache(inode, cache);
        }
        None
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Seed { seed } => self.random = Randomness::new(seed),
            Event::Boot { program } => {
                self.program = program;
                self.start_first_process();
                let refused = entry::trap(!self.program.patched);
                assert!(refused == 0, "the host traps what it did when it was probed");
            }
            Event::Accepted { listener, socket, from } => self.accepted(listener, socket, from),
            Event::Writable { socket } => self.on_socket(socket, |it| it.open_window()),
            Event::Full { socket } => self.on_socket(socket, |it| it.is_full = true),
            Event::Received { socket, bytes } => {
                self.on_socket(socket, |it| it.input.extend(&bytes))
            }
            Event::Closed { socket, errno } => self.on_socket(socket, |it| it.end(errno)),
            Event::Answer { thread, reply } => {
                match self.threads.all.iter().position(|it| it.id == thread) {
                    Some(index) if self.threads.all[index].channel == Channel::Answer => {
                        self.resume(index).reply = Some(Box::new(reply));
                    }
                    // The thread was killed meanwhile.
                    _ => self.tell(&Call::Release { handle: reply.handle }),
                }
            }
            Event::Datagram { from, to, bytes } => _ = self.deliver_datagram(from, to, bytes),
            Event::Signal { number } => self.signal_all(number.into()),
            Event::Stall { stalls } => self.set_stalls(stalls),
            Event::Cover { addresses } => self.breakpoints.cover(addresses),
            Event::Store { address, value } => user::write(address, value),
            Event::Compute { processor } => self.set_processor(processor),
            Event::Run { .. } | Event::HashMemory {} | Event::Fork { .. } | Event::Collect {} => {
                unreachable!("it ends a batch")
            }
        }
    }
}
