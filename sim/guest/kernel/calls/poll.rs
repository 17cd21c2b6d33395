//! Readiness: `epoll`, `poll` and `select`.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::descriptors::{DescriptionId, Device, Object};
use super::time::{SECOND, zero_at_timeout};
use crate::abi::*;
use crate::machine::user;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome, Stop};

const EPOLLONESHOT: u64 = 1 << 30;
const EPOLLET: u64 = 1 << 31;
/// The size of the packed `struct epoll_event`.
const EVENT_BYTES: u64 = 12;

/// What an epoll instance wants to know about a description.
pub struct Interest {
    epoll: DescriptionId,
    descriptor: u32,
    events: u64,
    data: u64,
    /// It is in the instance's queue.
    is_queued: bool,
}

/// The union of the events whose conditions hold.
pub fn events_if<const N: usize>(cases: [(u64, bool); N]) -> u64 {
    cases.into_iter().fold(0, |all, (events, holds)| if holds { all | events } else { all })
}

impl Kernel {
    fn readiness(&self, id: DescriptionId) -> u64 {
        let input_if = |holds| events_if([(POLLIN, holds)]);
        let events = match &self.descriptions[id].object {
            Object::Socket(socket) => self.socket_readiness(socket),
            Object::Pipe(pipe) => self.pipe_readiness(id, *pipe),
            Object::Counter { count, .. } => POLLOUT | input_if(*count > 0),
            Object::Timer(count) => input_if(*count > 0),
            Object::Signals { process, set } => input_if(self.pending_signals(*process) & set != 0),
            Object::Watches(_) => 0,
            Object::Epoll(queue) => input_if(queue.iter().any(|(member, _)| {
                let mut interests = self.descriptions[*member].interests.iter();
                interests.any(|it| it.epoll == id && it.events & self.readiness(*member) != 0)
            })),
            Object::Device(Device::Output(_)) => POLLOUT,
            Object::Device(_) | Object::File(_) | Object::Node(_) => POLLIN | POLLOUT,
        };
        // POLLRDNORM and POLLWRNORM.
        events | (events & (POLLIN | POLLOUT)) << 6
    }

    fn queue(&mut self, epoll: DescriptionId) -> Outcome<&mut VecDeque<(DescriptionId, u32)>> {
        let Object::Epoll(queue) = &mut self.descriptions[epoll].object else {
            return Err(EINVAL.into());
        };
        Ok(queue)
    }

    /// Wakes those who wait for a description.
    pub fn changed(&mut self, id: DescriptionId) {
        self.wake(Channel::Description(id), u64::MAX);
        self.wake(Channel::Poll, u64::MAX);
        for index in 0..self.descriptions[id].interests.len() {
            let (ready, description) = (self.readiness(id), &mut self.descriptions[id]);
            let interest = &mut description.interests[index];
            if !interest.is_queued && ready & interest.events != 0 {
                interest.is_queued = true;
                let (epoll, descriptor) = (interest.epoll, interest.descriptor);
                self.queue(epoll).into_iter().for_each(|it| it.push_back((id, descriptor)));
                self.changed(epoll);
            }
        }
    }

    /// Removes a description from all epoll instances, and all from it if it is one.
    pub fn forget_interests(&mut self, id: DescriptionId) {
        for interest in core::mem::take(&mut self.descriptions[id].interests) {
            self.queue(interest.epoll).into_iter().for_each(|it| it.retain(|it| it.0 != id));
        }
        if self.queue(id).is_ok() {
            let all = self.descriptions.values_mut();
            all.for_each(|other| other.interests.retain(|it| it.epoll != id));
        }
    }

    pub fn epoll_create(&mut self, flags: u64) -> Outcome {
        self.open_object(Object::Epoll(VecDeque::new()), flags | O_RDWR)
    }

    pub fn epoll_ctl(
        &mut self,
        epoll: u64,
        operation: u64,
        descriptor: u64,
        event: u64,
    ) -> Outcome {
        let (add, delete) = (1, 2);
        let (epoll, id) = (self.find(epoll)?, self.find(descriptor)?);
        let (descriptor, operation) = (descriptor as u32, operation as u32);
        self.queue(epoll)?;
        let target = &mut self.descriptions[id];
        match target.object {
            _ if id == epoll => return Err(EINVAL.into()),
            Object::Device(Device::Output(_)) if !self.program.is_minimal => {}
            Object::Device(_) | Object::File(_) | Object::Node(_) => return Err(EPERM.into()),
            _ => {}
        }
        let is_this = |it: &Interest| it.epoll == epoll && it.descriptor == descriptor;
        match target.interests.iter().position(is_this) {
            Some(_) if operation == add => return Err(EEXIST.into()),
            None if operation != add => return Err(ENOENT.into()),
            Some(index) => drop(target.interests.remove(index)),
            None => {}
        }
        if operation != delete {
            let events = u64::from(user::read::<u32>(event)) | POLLERR | POLLHUP;
            let data = user::read(event + 4);
            target.interests.push(Interest { epoll, descriptor, events, data, is_queued: false });
        }
        self.queue(epoll)?.retain(|it| *it != (id, descriptor));
        self.changed(id);
        Ok(0)
    }

    pub fn epoll_wait(&mut self, epoll: u64, to: u64, room: u64, timeout: Option<u64>) -> Outcome {
        let epoll = self.hold(epoll)?;
        let (mut count, mut level_triggered) = (0, Vec::new());
        while count < u64::from(room as u32)
            && let Some((id, descriptor)) = self.queue(epoll)?.pop_front()
        {
            let (ready, description) = (self.readiness(id), &mut self.descriptions[id]);
            let is_this = |it: &&mut Interest| it.epoll == epoll && it.descriptor == descriptor;
            let interest = description.interests.iter_mut().find(is_this).expect("it is queued");
            let events = ready & interest.events;
            interest.is_queued = events != 0 && interest.events & (EPOLLET | EPOLLONESHOT) == 0;
            level_triggered.extend(interest.is_queued.then_some((id, descriptor)));
            if events != 0 {
                user::write(to + EVENT_BYTES * count, events as u32);
                user::write(to + EVENT_BYTES * count + 4, interest.data);
                count += 1;
                if interest.events & EPOLLONESHOT != 0 {
                    interest.events = 0;
                }
            }
        }
        self.queue(epoll)?.extend(level_triggered);
        if count > 0 {
            Ok(count)
        } else {
            zero_at_timeout(self.wait(Channel::Description(epoll), timeout))
        }
    }

    pub fn poll(&mut self, array: u64, length: u64, timeout: Option<u64>) -> Outcome {
        let mut count = 0;
        for entry in (0..length).map(|index| array + 8 * index) {
            let (descriptor, wanted) = (user::read::<u32>(entry), user::read::<u16>(entry + 4));
            let events = match self.find(descriptor.into()) {
                Ok(id) => self.readiness(id) & (u64::from(wanted) | POLLERR | POLLHUP),
                Err(_) if (descriptor as i32) < 0 => 0,
                Err(_) => POLLNVAL,
            };
            user::write(entry + 6, events as u16);
            count += u64::from(events != 0);
        }
        if count > 0 { Ok(count) } else { zero_at_timeout(self.wait(Channel::Poll, timeout)) }
    }

    /// The second field of the timeout counts in `unit` nanoseconds.
    pub fn select(
        &mut self,
        [limit, input, output, urgent, timeout, _]: [u64; 6],
        unit: u64,
    ) -> Outcome {
        let limit = u64::from(limit as u32);
        let sets = [(input, POLLIN | POLLHUP | POLLERR), (output, POLLOUT | POLLERR), (urgent, 0)];
        let (sets, mut ready) = (sets.into_iter().filter(|(set, _)| *set != 0), Vec::new());
        for (set, events) in sets.clone() {
            for descriptor in 0..limit {
                let (at, bit) = (set + descriptor / 8, 1_u8 << (descriptor % 8));
                if user::read::<u8>(at) & bit != 0
                    && self.readiness(self.find(descriptor)?) & events != 0
                {
                    ready.push((at, bit));
                }
            }
        }
        let span = (timeout != 0).then(|| user::read::<[u64; 2]>(timeout));
        let span =
            span.map(|[seconds, part]| seconds.saturating_mul(SECOND).saturating_add(part * unit));
        let outcome = match ready.len() {
            0 => zero_at_timeout(self.wait(Channel::Poll, span)),
            count => Ok(count as u64),
        };
        if !matches!(outcome, Err(Stop::Blocked))
            && (ready.is_empty() || self.threads.call().is_woken)
        {
            let left = self.time_left();
            user::write_optional(timeout, [left / SECOND, left % SECOND / unit]);
        }
        if outcome.is_ok() {
            sets.for_each(|(set, _)| user::bytes(set, limit.div_ceil(8)).fill(0));
            ready.into_iter().for_each(|(at, bit)| user::write(at, user::read::<u8>(at) | bit));
        }
        outcome
    }
}
