//! The work between two turns: the kernel answers the world's questions, and hands its events
//! to the parts.

use alloc::vec::Vec;

use crate::Kernel;
use crate::abi::O_WRONLY;
use crate::machine::{baton, entry, host, user};
use crate::outcome::Exit;
use crate::parts::cores::Cores;
use crate::parts::scheduler::NextTurn;
use crate::parts::world::give_up;
use crate::protocol::{self, Call, Event, NEVER};
use crate::random::Entropy;

/// The answer to `Event::Fork` if no copy can be made.
const NO_COPY: Call = Call::Forked { process: 0 };

impl Kernel {
    /// Queues a call for the world, at the current virtual time.
    pub fn tell(&mut self, call: &Call) {
        self.world.tell(self.scheduler.now(), call);
    }

    /// Like `tell`, but sends the call at once.
    fn tell_now(&mut self, call: &Call) {
        self.tell(call);
        self.world.flush();
    }

    pub fn end_turn(&mut self, next_turn: NextTurn) {
        self.world.end_turn(self.scheduler.now(), next_turn, self.cores.computed());
        self.await_turn();
    }

    /// Reports the program's exit. The real process stays alive until the world ends it, so that
    /// the world can still hash its memory.
    pub fn exit(&mut self, Exit { code, signal }: Exit) -> ! {
        self.tell_now(&Call::Exit { code, signal });
        self.await_turn();
        unreachable!("a program that has ended has no turn")
    }

    /// Waits for the next turn, and answers the world's immediate requests meanwhile. Then handles
    /// the events that have arrived.
    pub fn await_turn(&mut self) {
        let mut events = Vec::new();
        loop {
            self.world.receive(&mut events);
            match events.pop() {
                Some(Event::Run { clocks }) => {
                    self.scheduler.clock_mut().begin_turn(clocks);
                    break;
                }
                Some(Event::HashMemory {}) => {
                    // Breakpoints change the program's memory, and must not affect the hash.
                    self.breakpoints.remove_all();
                    // Patched system calls are taken as the sign of an emulator, such as qemu-user.
                    let is_emulated = self.program.patched & protocol::SYSCALL != 0;
                    // There is no address space before the first turn.
                    let space = self.spaces.get(self.spaces.current_index());
                    let hash = space.map_or(0, |space| space.memory().hash(is_emulated));
                    self.tell_now(&Call::Yield {
                        ready: NEVER,
                        deadline: NEVER,
                        hash,
                        computed: 0,
                    });
                }
                Some(Event::Collect {}) => {
                    self.files.write_back_all(&mut self.world, self.scheduler.now());
                    self.world.flush();
                }
                Some(Event::Fork { input, output }) => self.checkpoint(&input, &output),
                _ => unreachable!("a batch ends with a question"),
            }
        }
        for event in events {
            self.handle(event);
        }
    }

    /// Forks the real process for a checkpoint. The copy talks to the world through the pipes at
    /// these paths. Only the original answers the world. No copy can be made of a guest that
    /// shares memory, for example with a child process.
    fn checkpoint(&mut self, input: &str, output: &str) {
        let input = host::File::open(input);
        let output = host::File::open_with(output, O_WRONLY);
        let memory = self.spaces.current().memory();
        let shares_memory = baton::is_shared() || !self.segments.is_empty();
        let mapped = if shares_memory { None } else { self.files.inodes_to_copy(memory) };
        let (Ok(input), Ok(output), Some(mapped)) = (input, output, mapped) else {
            return self.tell_now(&NO_COPY);
        };
        // A fork would share the page caches of mapped files, so the copy needs its own.
        let caches = Vec::from_iter(mapped.iter().map(|inode| self.files.copy_page_cache(*inode)));
        match host::fork() {
            // This process is the copy.
            Ok(0) => {}
            Ok(copy) => return self.tell_now(&Call::Forked { process: copy as u32 }),
            Err(_) => return self.tell_now(&NO_COPY),
        }
        input.become_descriptor(0);
        output.become_descriptor(1);
        entry::watch_for_spinning();
        for (inode, cache) in mapped.into_iter().zip(caches) {
            memory.map_again(inode, &cache);
            self.files.replace_page_cache(inode, cache);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Seed { seed } => {
                self.scheduler.reseed(seed);
                self.stalls.reseed(seed);
                self.entropy = Entropy::new(seed);
            }
            Event::Boot { program } => {
                self.cores = Cores::without_costs(program.cpus);
                self.program = program;
                self.start_first_process();
                // The host must trap each intercepted instruction that is not patched.
                let refused = entry::trap(!self.program.patched);
                assert!(refused == 0, "the host traps what it did when it was probed");
            }
            Event::Accepted { listener, socket, from } => {
                self.socket_calls().on_accepted(listener, socket, from)
            }
            Event::Writable { socket } => self.socket_calls().on_writable(socket),
            Event::Full { socket } => self.socket_calls().on_full(socket),
            Event::Received { socket, bytes } => self.socket_calls().on_received(socket, &bytes),
            Event::Closed { socket, errno } => self.socket_calls().on_closed(socket, errno),
            Event::Datagram { from, to, bytes } => {
                self.socket_calls().deliver_datagram(from, to, bytes);
            }
            Event::Answer { thread, reply } => {
                self.world.answer(&mut self.scheduler, thread, reply)
            }
            Event::Signal { number } => {
                if let Err(exit) = self.signal_calls().signal_all(number.into()) {
                    self.exit(exit);
                }
            }
            Event::Stall { stalls } => {
                // Stalls name addresses in the server's own binary, which only the first address
                // space has, and only until its process calls `execve`.
                if self.spaces.current_index() != 0 || self.processes[0].has_executed() {
                    give_up("stall a server that starts other programs".into(), Vec::new());
                }
                let patches = self.spaces.current_mut().patches();
                self.stalls.replace(stalls, patches, &mut self.breakpoints);
            }
            Event::Cover { addresses } => self.breakpoints.cover(addresses),
            Event::Store { address, value } => user::write(address, value),
            Event::Compute { processor } => {
                self.cores = Cores::new(processor, self.spaces.current_mut().patches());
            }
            Event::Run { .. } | Event::HashMemory {} | Event::Fork { .. } | Event::Collect {} => {
                unreachable!("it ends a batch")
            }
        }
    }
}
