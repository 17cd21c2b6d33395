//! `epoll`, `poll` and `select`, which ask the other parts how ready their descriptions are.

use alloc::vec::Vec;

use super::descriptors::{Descriptions, Device, Object};
use super::pipes::Pipes;
use super::pollers::{Event, Pollers, Target, events_if, with_synonyms};
use super::processes::Processes;
use super::scheduler::Scheduler;
use super::sockets::Sockets;
use super::timers::Timers;
use crate::abi::*;
use crate::machine::user;
use crate::outcome::{Channel, DescriptionId, Outcome, Wait};

const EPOLL_CTL_ADD: u32 = 1;
const EPOLL_CTL_DEL: u32 = 2;
const EPOLL_CTL_MOD: u32 = 3;
/// The size of the packed `struct epoll_event`.
const EVENT_BYTES: u64 = 12;

pub struct PollCalls<'a> {
    pub pollers: &'a mut Pollers,
    pub scheduler: &'a mut Scheduler,
    pub descriptions: &'a Descriptions,
    pub pipes: &'a Pipes,
    pub processes: &'a Processes,
    pub sockets: &'a Sockets,
    pub timers: &'a Timers,
    pub is_server: bool,
}

impl PollCalls<'_> {
    /// Serves `epoll_ctl`. An instance cannot watch itself, but unlike Linux, this does not detect
    /// a longer cycle of instances. `readiness` may recurse without bound on such a cycle.
    pub fn epoll_ctl(
        &mut self,
        epoll: u64,
        operation: u32,
        descriptor: u64,
        event: u64,
    ) -> Outcome {
        let epoll = self.find(epoll)?;
        let id = self.find(descriptor)?;
        let is_known = matches!(operation, EPOLL_CTL_ADD..=EPOLL_CTL_MOD);
        if !is_known || !self.pollers.is_epoll(epoll) || id == epoll {
            return Err(EINVAL.into());
        }
        match self.descriptions[id].object {
            // An application's output behaves like a pipe. Files and other devices cannot be
            // watched.
            Object::Device(Device::Output(_)) if !self.is_server => {}
            Object::Device(_) | Object::File | Object::Node(_) => return Err(EPERM.into()),
            _ => {}
        }
        let target = Target { id, descriptor: descriptor as u32 };
        let is_watched = self.pollers.watches(epoll, target);
        if is_watched && operation == EPOLL_CTL_ADD {
            return Err(EEXIST.into());
        }
        if !is_watched && operation != EPOLL_CTL_ADD {
            return Err(ENOENT.into());
        }
        // EPOLL_CTL_MOD is a deletion followed by an addition.
        self.pollers.unwatch(epoll, target);
        if operation != EPOLL_CTL_DEL {
            let events = user::read::<u32>(event).into();
            self.pollers.watch(epoll, target, Event { events, data: user::read(event + 4) });
        }
        // A target that is ready already must be reported without a further change.
        let ready = self.readiness(id);
        self.pollers.changed(self.scheduler, id, ready);
        Ok(0)
    }

    pub fn epoll_wait(
        &mut self,
        epoll: DescriptionId,
        to: u64,
        room: i32,
        timeout: Option<u64>,
    ) -> Outcome {
        if room <= 0 || !self.pollers.is_epoll(epoll) {
            return Err(EINVAL.into());
        }
        let mut count = 0;
        // A level-triggered target goes to the back of the queue again. Only one pass is made, so
        // that no target is reported twice.
        for _ in 0..self.pollers.queue_length(epoll) {
            if count == room as u64 {
                break;
            }
            let ready = self.readiness(self.pollers.first_queued(epoll));
            if let Some(Event { events, data }) = self.pollers.take_first(epoll, ready) {
                user::write(to + EVENT_BYTES * count, events as u32);
                user::write(to + EVENT_BYTES * count + 4, data);
                count += 1;
            }
        }
        count_or_wait(count, Channel::Description(epoll), timeout)
    }

    pub fn poll(&self, array: u64, length: u64, timeout: Option<u64>) -> Outcome {
        let mut count = 0;
        // A `struct pollfd` has 8 bytes: the descriptor, `events` and `revents`.
        for entry in (0..length).map(|index| array + 8 * index) {
            let descriptor = user::read::<u32>(entry);
            let wanted = user::read::<u16>(entry + 4);
            let events = match self.find(descriptor.into()) {
                Ok(id) => self.readiness(id) & (u64::from(wanted) | POLLERR | POLLHUP),
                Err(_) if (descriptor as i32) < 0 => 0,
                Err(_) => POLLNVAL,
            };
            user::write(entry + 6, events as u16);
            count += u64::from(events != 0);
        }
        count_or_wait(count, Channel::Poll, timeout)
    }

    /// Finds the ready descriptors below `limit` in the three `fd_set`s at these addresses.
    pub fn select(&self, limit: u64, sets: [u64; 3]) -> Outcome<Selection> {
        // Input, output, and urgent data, of which there is never any.
        const EVENTS: [u64; 3] = [POLLIN | POLLHUP | POLLERR, POLLOUT | POLLERR, 0];
        let mut ready = Vec::new();
        for (set, events) in sets.into_iter().zip(EVENTS).filter(|(set, _)| *set != 0) {
            for descriptor in 0..limit {
                let at = set + descriptor / 8;
                let bit = 1_u8 << (descriptor % 8);
                if user::read::<u8>(at) & bit != 0
                    && self.readiness(self.find(descriptor)?) & events != 0
                {
                    ready.push((at, bit));
                }
            }
        }
        Ok(Selection { limit, sets, ready })
    }

    fn find(&self, descriptor: u64) -> Outcome<DescriptionId> {
        self.processes.current().descriptors.find(descriptor)
    }

    fn readiness(&self, id: DescriptionId) -> u64 {
        let input_if = |holds| events_if([(POLLIN, holds)]);
        with_synonyms(match &self.descriptions[id].object {
            Object::Socket => self.sockets.readiness(id),
            Object::Pipe(inode) => self.pipes.get(*inode).readiness(id),
            Object::Counter(counter) => counter.readiness(),
            Object::Timer => input_if(self.timers.has_expirations(id)),
            Object::Signals { process, set } => {
                input_if(self.processes.pending_signals(self.scheduler, *process) & set != 0)
            }
            // inotify watches only read-only files, so it never has an event.
            Object::Watches(_) => 0,
            Object::Epoll => input_if(self.pollers.has_events(id, |target| self.readiness(target))),
            Object::Device(Device::Output(_)) => POLLOUT,
            Object::Device(_) | Object::File | Object::Node(_) => POLLIN | POLLOUT,
        })
    }
}

/// The result of `select`.
pub struct Selection {
    limit: u64,
    sets: [u64; 3],
    /// The bits of the ready descriptors, each with the address of its byte.
    ready: Vec<(u64, u8)>,
}

impl Selection {
    pub fn count(&self) -> u64 {
        self.ready.len() as u64
    }

    /// Leaves only the ready descriptors in the program's sets.
    pub fn write(self) {
        for set in self.sets.into_iter().filter(|set| *set != 0) {
            user::bytes(set, self.limit.div_ceil(8)).fill(0);
        }
        for (at, bit) in self.ready {
            user::write(at, user::read::<u8>(at) | bit);
        }
    }
}

/// Returns the number of ready descriptors, or waits if there are none. A timeout then returns 0.
pub fn count_or_wait(count: u64, channel: Channel, timeout: Option<u64>) -> Outcome {
    if count > 0 {
        Ok(count)
    } else {
        Err(Wait::interruptible(channel, timeout).timing_out_with(Ok(0)).into())
    }
}
