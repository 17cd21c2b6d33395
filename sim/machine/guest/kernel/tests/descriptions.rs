//! Descriptors, epoll instances, pipes and local sockets.

use crate::abi::*;
use crate::outcome::{Action, DescriptionId, Stop};
use crate::parts::descriptors::{Descriptor, Descriptors, Object};
use crate::parts::pipes::Pipes;
use crate::parts::pollers::{Event, Target};
use crate::parts::readiness::PollCalls;
use crate::parts::sockets::Message;
use crate::parts::timers::Timers;
use crate::{Guest, address, buffer};

const EPOLL: DescriptionId = 1;
const TARGET: Target = Target { id: 2, descriptor: 5 };
const INODE: u64 = 7;
const AF_UNIX: u64 = 1;
const SOCK_STREAM: u64 = 1;
const SOCK_DGRAM: u64 = 2;

#[test]
fn a_new_descriptor_gets_the_lowest_free_number_below_the_limit() {
    let mut table = Descriptors::default();
    let descriptor = Descriptor { id: 9, closes_on_exec: false };
    let added = [1, 0, 0, 0].map(|least| table.add(descriptor, least, 3));
    assert_eq!(added, [Ok(1), Ok(0), Ok(2), Err(EMFILE.into())]);
    table.remove(1);
    assert_eq!(table.find(1), Err(EBADF.into()));
    assert_eq!(table.add(descriptor, 0, 3), Ok(1));
}

#[test]
fn a_call_keeps_its_description_when_the_descriptor_is_closed() {
    let Guest { mut descriptions, mut scheduler, .. } = Guest::new();
    let mut table = Descriptors::default();
    let id = descriptions.add(Object::Timer, O_RDWR);
    let descriptor = table.add(Descriptor { id, closes_on_exec: false }, 0, 9).unwrap();
    assert_eq!(descriptions.hold(scheduler.call(), &table, descriptor), Ok(id));
    assert!(!descriptions.drop_reference(table.remove(descriptor)));
    assert_eq!(descriptions.hold(scheduler.call(), &table, descriptor), Ok(id));
    assert!(descriptions.drop_reference(scheduler.end_call(0).unwrap()));
}

#[test]
fn epoll_reports_a_level_always_an_edge_once_each_and_a_single_shot_once() {
    const EPOLLONESHOT: u64 = 1 << 30;
    const EPOLLET: u64 = 1 << 31;
    for (mode, expected) in [(0, [3, 3]), (EPOLLET, [1, 1]), (EPOLLONESHOT, [1, 0])] {
        let Guest { mut pollers, mut scheduler, .. } = Guest::new();
        pollers.add_epoll(EPOLL);
        pollers.watch(EPOLL, TARGET, Event { events: POLLIN | mode, data: 0 });
        for count in expected {
            pollers.changed(&mut scheduler, TARGET.id, POLLIN);
            assert_eq!((0..3).filter_map(|_| pollers.take_first(EPOLL, POLLIN)).count(), count);
        }
    }
}

#[test]
fn a_wanted_event_reaches_an_outer_epoll_and_ends_with_its_description() {
    const OUTER: DescriptionId = 0;
    let Guest { mut pollers, mut scheduler, .. } = Guest::new();
    for (epoll, target) in [(EPOLL, TARGET), (OUTER, Target { id: EPOLL, descriptor: 4 })] {
        pollers.add_epoll(epoll);
        pollers.watch(epoll, target, Event { events: POLLIN, data: 0 });
    }
    pollers.changed(&mut scheduler, TARGET.id, POLLOUT);
    assert_eq!(pollers.queue_length(OUTER), 0);
    pollers.changed(&mut scheduler, TARGET.id, POLLHUP);
    assert_eq!(pollers.queue_length(OUTER), 1);
    pollers.forget(TARGET.id);
    assert_eq!(pollers.queue_length(EPOLL), 0);
}

#[test]
fn an_epoll_instance_is_not_ready_for_an_edge_that_it_has_reported() {
    const EPOLLET: u64 = 1 << 31;
    let Guest { mut pollers, mut scheduler, .. } = Guest::new();
    pollers.add_epoll(EPOLL);
    pollers.watch(EPOLL, TARGET, Event { events: POLLOUT | EPOLLET, data: 0 });
    let duplicate = Target { descriptor: 6, ..TARGET };
    pollers.watch(EPOLL, duplicate, Event { events: POLLIN, data: 0 });
    pollers.changed(&mut scheduler, TARGET.id, POLLIN | POLLOUT);
    assert_eq!(pollers.take_first(EPOLL, POLLIN | POLLOUT).unwrap().events, POLLOUT);
    assert!(pollers.has_events(EPOLL, |_| POLLIN | POLLOUT));
    assert!(!pollers.has_events(EPOLL, |_| POLLOUT));
}

#[test]
fn epoll_rejects_an_unknown_operation_and_a_wait_without_room() {
    let mut guest = Guest::new();
    let [epoll, timer] = [Object::Epoll, Object::Timer].map(|object| {
        let id = guest.descriptions.add(object, O_RDWR);
        let table = &mut guest.processes.current_mut().descriptors;
        table.add(Descriptor { id, closes_on_exec: false }, 0, 9).unwrap()
    });
    let id = guest.processes.current().descriptors.find(epoll).unwrap();
    guest.pollers.add_epoll(id);
    let mut calls = PollCalls {
        pollers: &mut guest.pollers,
        scheduler: &mut guest.scheduler,
        descriptions: &guest.descriptions,
        pipes: &Pipes::default(),
        processes: &guest.processes,
        sockets: &guest.sockets,
        timers: &Timers::default(),
        is_server: false,
    };
    assert_eq!(calls.epoll_ctl(epoll, 4, timer, 0), Err(EINVAL.into()));
    assert_eq!(calls.epoll_wait(id, 0, 0, None), Err(EINVAL.into()));
    assert_eq!(calls.epoll_wait(id, 0, -1, None), Err(EINVAL.into()));
}

#[test]
fn a_small_write_to_a_pipe_is_atomic() {
    let Guest { mut descriptions, mut pollers, mut scheduler, .. } = Guest::new();
    let mut pipes = Pipes::default();
    pipes.add_end(&mut descriptions, INODE, O_RDWR);
    let pipe = pipes.get_mut(INODE);
    assert_eq!(pipe.resize(&mut pollers, &mut scheduler, 1), Ok(4096));
    for expected in [Ok(3000), Err(EAGAIN.into())] {
        scheduler.call().progress = 0;
        assert_eq!(pipe.write(&mut pollers, &mut scheduler, buffer(&mut [0_u8; 3000])), expected);
        assert_eq!(pipe.unread(), 3000);
    }
}

#[test]
fn a_pipe_ends_with_its_last_writer() {
    let Guest { mut descriptions, mut pollers, mut scheduler, .. } = Guest::new();
    let mut pipes = Pipes::default();
    let reader = pipes.add_end(&mut descriptions, INODE, O_RDONLY);
    assert_eq!(pipes.get(INODE).readiness(reader), 0);
    let writers = [O_WRONLY; 2].map(|flags| pipes.add_end(&mut descriptions, INODE, flags));
    for (writer, expected) in writers.into_iter().zip([Err(EAGAIN.into()), Ok(0)]) {
        pipes.close_end(&mut pollers, &mut scheduler, INODE, writer);
        let read = pipes.get_mut(INODE).read(&mut pollers, &mut scheduler, buffer(&mut 0_u8));
        assert_eq!(read, expected);
    }
    assert_eq!(pipes.get(INODE).readiness(reader), POLLHUP);
}

#[test]
fn a_short_read_drops_the_rest_of_a_datagram_but_not_of_a_stream() {
    for (kind, expected) in [(SOCK_STREAM, [[1, 2], [3, 4]]), (SOCK_DGRAM, [[1, 2], [4, 5]])] {
        let mut guest = Guest::new();
        let mut sockets = guest.sockets();
        let [sender, receiver] = sockets.open_pair(AF_UNIX, kind).unwrap();
        for mut bytes in [[1_u8, 2, 3], [4, 5, 6]] {
            sockets.send(sender, buffer(&mut bytes), 0, None).unwrap();
        }
        let mut received = [[0_u8; 2]; 2];
        for piece in &mut received {
            sockets.receive(receiver, buffer(piece), 0, &mut Message::default()).unwrap();
        }
        assert_eq!(received, expected);
    }
}

#[test]
fn closing_a_socket_with_unread_bytes_resets_its_peer() {
    let mut guest = Guest::new();
    let mut sockets = guest.sockets();
    let [sender, receiver] = sockets.open_pair(AF_UNIX, SOCK_STREAM).unwrap();
    sockets.send(sender, buffer(&mut 0_u8), 0, None).unwrap();
    assert!(sockets.close(receiver).references.is_empty());
    for stop in [ECONNRESET.into(), Stop::Action(Action::BrokenPipe)] {
        assert_eq!(sockets.send(sender, buffer(&mut 0_u8), 0, None), Err(stop));
    }
}

/// Opens a Unix stream socket in the current process, and returns its descriptor.
fn open_socket(guest: &mut Guest) -> u64 {
    let id = guest.sockets().open(AF_UNIX, SOCK_STREAM, 0).expect("the type is supported");
    let table = &mut guest.processes.current_mut().descriptors;
    table.add(Descriptor { id, closes_on_exec: false }, 0, 9).expect("the table has room")
}

#[test]
fn connecting_through_a_link_into_dev_fails_instead_of_retrying() {
    let mut guest = Guest::new();
    let descriptor = open_socket(&mut guest);
    guest.scheduler.call().path = Some("/dev/log".into());
    let mut name = *b"\x01\x00/link\x00";
    let outcome = guest.sockets().connect(descriptor, address(&mut name), 8);
    assert!(matches!(outcome, Err(Stop::Action(Action::Refuse { errno: ENOENT, .. }))));
}

#[test]
fn shutdown_rejects_an_unknown_direction() {
    let mut guest = Guest::new();
    let descriptor = open_socket(&mut guest);
    assert_eq!(guest.sockets().shutdown(descriptor, 3), Err(EINVAL.into()));
}
