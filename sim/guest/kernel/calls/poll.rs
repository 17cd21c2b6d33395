//! Readiness: `epoll` and `poll`.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::descriptors::{DescriptionId, Object};
use super::time::zero_at_timeout;
use crate::abi::{EEXIST, EINVAL, ENOENT, EPERM, POLLERR, POLLHUP, POLLIN, POLLNVAL, POLLOUT};
use crate::machine::user;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome};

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

fn readiness(object: &Object) -> u64 {
    match object {
        Object::Stream(stream) => stream.readiness(),
        Object::Counter(0) => POLLOUT,
        Object::Epoll(queue) => {
            if queue.is_empty() {
                0
            } else {
                POLLIN
            }
        }
        _ => POLLIN | POLLOUT,
    }
}

impl Kernel {
    fn queue(&mut self, epoll: DescriptionId) -> Outcome<&mut VecDeque<(DescriptionId, u32)>> {
        let Object::Epoll(queue) = &mut self.descriptors.get(epoll).object else {
            return Err(EINVAL.into());
        };
        Ok(queue)
    }

    /// Wakes those who wait for a description.
    pub fn changed(&mut self, id: DescriptionId) {
        self.wake(Channel::Description(id), u64::MAX);
        self.wake(Channel::Poll, u64::MAX);
        for index in 0..self.descriptors.get(id).interests.len() {
            let description = self.descriptors.get(id);
            let interest = &mut description.interests[index];
            if !interest.is_queued && readiness(&description.object) & interest.events != 0 {
                interest.is_queued = true;
                let (epoll, descriptor) = (interest.epoll, interest.descriptor);
                self.queue(epoll).into_iter().for_each(|it| it.push_back((id, descriptor)));
                self.changed(epoll);
            }
        }
    }

    /// Removes a description from all epoll instances, and all from it if it is one.
    pub fn forget_interests(&mut self, id: DescriptionId) {
        for interest in core::mem::take(&mut self.descriptors.get(id).interests) {
            self.queue(interest.epoll).into_iter().for_each(|it| it.retain(|it| it.0 != id));
        }
        if self.queue(id).is_ok() {
            let all = self.descriptors.descriptions.iter_mut().flatten();
            all.for_each(|other| other.interests.retain(|it| it.epoll != id));
        }
    }

    pub fn epoll_create(&mut self) -> Outcome {
        self.descriptors.open(Object::Epoll(VecDeque::new()), 2)
    }

    pub fn epoll_ctl(
        &mut self,
        epoll: u64,
        operation: u64,
        descriptor: u64,
        event: u64,
    ) -> Outcome {
        let (add, delete) = (1, 2);
        let (epoll, id) = (self.descriptors.find(epoll)?, self.descriptors.find(descriptor)?);
        let (descriptor, operation) = (descriptor as u32, operation as u32);
        self.queue(epoll)?;
        let target = self.descriptors.get(id);
        if !matches!(target.object, Object::Stream(_) | Object::Counter(_) | Object::Epoll(_)) {
            return Err(EPERM.into());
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
        let epoll = self.descriptors.find(epoll)?;
        let (mut count, mut level_triggered) = (0, Vec::new());
        while count < u64::from(room as u32)
            && let Some((id, descriptor)) = self.queue(epoll)?.pop_front()
        {
            let description = self.descriptors.get(id);
            let is_this = |it: &&mut Interest| it.epoll == epoll && it.descriptor == descriptor;
            let interest = description.interests.iter_mut().find(is_this).expect("it is queued");
            let events = readiness(&description.object) & interest.events;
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
            let events = match self.descriptors.object(descriptor.into()) {
                Ok(object) => readiness(object) & (u64::from(wanted) | POLLERR | POLLHUP),
                Err(_) if (descriptor as i32) < 0 => 0,
                Err(_) => POLLNVAL,
            };
            user::write(entry + 6, events as u16);
            count += u64::from(events != 0);
        }
        if count > 0 { Ok(count) } else { zero_at_timeout(self.wait(Channel::Poll, timeout)) }
    }
}
