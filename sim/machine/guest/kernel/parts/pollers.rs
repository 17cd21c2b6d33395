//! The epoll instances and blocked threads that wait for a description to become ready.
//!
//! This module does not know what makes a description ready. The part that changes a description
//! reports its new readiness.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::scheduler::Scheduler;
use crate::abi::*;
use crate::outcome::{Channel, DescriptionId};
use crate::slots::Slots;

const EPOLLONESHOT: u64 = 1 << 30;
const EPOLLET: u64 = 1 << 31;

/// A `struct epoll_event`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    pub events: u64,
    pub data: u64,
}

/// The target of an epoll instance: a description, under one of its descriptors.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Target {
    pub id: DescriptionId,
    pub descriptor: u32,
}

/// The events of a description in which an epoll instance is interested.
struct Interest {
    epoll: DescriptionId,
    descriptor: u32,
    events: u64,
    data: u64,
    /// Whether this interest is in the instance's queue.
    is_queued: bool,
}

#[derive(Default)]
pub struct Pollers {
    /// The interests in each description, indexed by the watched description.
    interests: Slots<Vec<Interest>>,
    /// The targets that may be ready, indexed by epoll instance.
    queues: Slots<VecDeque<Target>>,
}

impl Pollers {
    pub fn add_epoll(&mut self, epoll: DescriptionId) {
        self.queues.insert(epoll, VecDeque::new());
    }

    pub fn is_epoll(&self, id: DescriptionId) -> bool {
        self.queues.get(id).is_some()
    }

    pub fn watches(&self, epoll: DescriptionId, target: Target) -> bool {
        self.position(epoll, target).is_some()
    }

    /// Adds a target to an epoll instance. The caller must then call `changed`, in case the target
    /// is ready already.
    pub fn watch(
        &mut self,
        epoll: DescriptionId,
        Target { id, descriptor }: Target,
        Event { events, data }: Event,
    ) {
        if self.interests.get(id).is_none() {
            self.interests.insert(id, Vec::new());
        }
        let events = events | POLLERR | POLLHUP;
        self.interests[id].push(Interest { epoll, descriptor, events, data, is_queued: false });
    }

    pub fn unwatch(&mut self, epoll: DescriptionId, target: Target) {
        if let Some(index) = self.position(epoll, target) {
            self.interests[target.id].remove(index);
            self.queues[epoll].retain(|queued| *queued != target);
        }
    }

    /// Wakes the threads and epoll instances that wait for a description. `ready` has its current
    /// events.
    pub fn changed(&mut self, scheduler: &mut Scheduler, id: DescriptionId, ready: u64) {
        scheduler.wake_all(Channel::Description(id));
        scheduler.wake_all(Channel::Poll);
        for index in 0..self.interests.get(id).map_or(0, Vec::len) {
            let interest = &mut self.interests[id][index];
            if !interest.is_queued && with_synonyms(ready) & interest.events != 0 {
                interest.is_queued = true;
                let Interest { epoll, descriptor, .. } = *interest;
                self.queues[epoll].push_back(Target { id, descriptor });
                self.changed(scheduler, epoll, POLLIN);
            }
        }
    }

    /// Whether `epoll_wait` would report something. `readiness` gives the current events of a
    /// description.
    pub fn has_events(
        &self,
        epoll: DescriptionId,
        readiness: impl Fn(DescriptionId) -> u64,
    ) -> bool {
        self.queues[epoll].iter().any(|target| {
            let index = self.position(epoll, *target).expect("it is queued");
            self.interests[target.id][index].events & readiness(target.id) != 0
        })
    }

    pub fn queue_length(&self, epoll: DescriptionId) -> usize {
        self.queues[epoll].len()
    }

    /// The description at the front of a queue that is not empty.
    pub fn first_queued(&self, epoll: DescriptionId) -> DescriptionId {
        self.queues[epoll][0].id
    }

    /// Pops the first target of an instance's queue, given its current events, and returns the
    /// event to report. A level-triggered target that is still ready goes to the back of the queue.
    pub fn take_first(&mut self, epoll: DescriptionId, ready: u64) -> Option<Event> {
        let target = self.queues[epoll].pop_front()?;
        let index = self.position(epoll, target).expect("it is queued");
        let interest = &mut self.interests[target.id][index];
        let events = ready & interest.events;
        interest.is_queued = events != 0 && interest.events & (EPOLLET | EPOLLONESHOT) == 0;
        if events == 0 {
            return None;
        }
        if interest.is_queued {
            self.queues[epoll].push_back(target);
        }
        if interest.events & EPOLLONESHOT != 0 {
            interest.events = 0;
        }
        Some(Event { events, data: interest.data })
    }

    /// Removes a description from all epoll instances. If it is an epoll instance itself, its
    /// interests are removed too.
    pub fn forget(&mut self, id: DescriptionId) {
        if self.interests.get(id).is_some() {
            for interest in self.interests.remove(id) {
                self.queues[interest.epoll].retain(|target| target.id != id);
            }
        }
        if self.is_epoll(id) {
            self.queues.remove(id);
            for interests in self.interests.values_mut() {
                interests.retain(|interest| interest.epoll != id);
            }
        }
    }

    fn position(&self, epoll: DescriptionId, target: Target) -> Option<usize> {
        let mut interests = self.interests.get(target.id)?.iter();
        interests.position(|interest| {
            interest.epoll == epoll && interest.descriptor == target.descriptor
        })
    }
}

/// The union of the events whose conditions hold.
pub fn events_if<const N: usize>(cases: [(u64, bool); N]) -> u64 {
    cases.into_iter().fold(0, |all, (events, holds)| if holds { all | events } else { all })
}

/// Adds POLLRDNORM to POLLIN, and POLLWRNORM to POLLOUT.
pub const fn with_synonyms(events: u64) -> u64 {
    events | (events & (POLLIN | POLLOUT)) << 6
}
