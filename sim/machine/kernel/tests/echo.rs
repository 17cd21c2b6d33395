//! Tests every kernel fault on a small echo server, which appends its input to a file, syncs, and
//! then echoes it. Everything that the server has echoed must be in the file.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use detsim_kernel::clock::ClockFault;
use detsim_kernel::disk::{Fault, OperationKind, OperationTime};
use detsim_kernel::effects::{EffectCounts, FaultEffect};
use detsim_kernel::net::{AddressInUse, CloseReason, LinkQuality, SocketId};
use detsim_kernel::{CrashPoint, Event, HostId, Kernel, Settings, Side, Time};

const SERVER: HostId = HostId(0);
const CLIENT: HostId = HostId(1);
const ADDRESS: &str = "10.0.0.1:7";
const MS: u64 = 1_000_000;

/// A write that the server has received, and will echo once it is synced.
struct Request(SocketId, Bytes);

struct World {
    kernel: Kernel<u32, &'static str>,
    /// The server's state: its requests, of which the first is being written.
    requests: VecDeque<Request>,
    is_writing: bool,
    /// The planted defect: it echoes what it has not synced.
    skips_sync: bool,
    /// The messages that it has received, and whatever else has happened to it.
    messages: Vec<u32>,
    diary: Vec<String>,
    /// The client's state.
    socket: SocketId,
    echoed: Vec<u8>,
    closed: Option<CloseReason>,
}

impl World {
    /// A server, and a client that is connected to it.
    fn new(seed: u64) -> World {
        let mut kernel = Kernel::new(Settings::new(seed));
        for name in ["server", "client"] {
            let host = kernel.add_host(name, |_| LinkQuality::LAN);
            kernel.spawn(host);
        }
        kernel.listen(SERVER, ADDRESS, 0).expect("it is free");
        let socket = kernel.connect(CLIENT, ADDRESS.to_owned(), 0);
        let (requests, messages, diary, echoed) = Default::default();
        let is_writing = false;
        let skips_sync = false;
        let closed = None;
        let mut world = World {
            kernel,
            requests,
            is_writing,
            skips_sync,
            messages,
            diary,
            socket,
            echoed,
            closed,
        };
        world.run(10);
        world
    }

    fn run(&mut self, ms: u64) {
        let until = Time(self.kernel.now().0 + ms * MS);
        while let Some((host, event)) = self.kernel.next(until) {
            match (host, event) {
                (SERVER, event) => self.serve(event),
                (_, Event::Bytes(socket, bytes)) => {
                    self.kernel.consume(socket, bytes.len() as u64);
                    self.echoed.extend(bytes);
                }
                (_, Event::Closed(_, reason)) => self.closed = Some(reason),
                _ => {}
            }
        }
    }

    fn serve(&mut self, event: Event<u32, &'static str>) {
        if event != Event::Crashed {
            self.kernel.step(SERVER);
        }
        match event {
            Event::Bytes(socket, bytes) => self.requests.push_back(Request(socket, bytes)),
            Event::Message(_, message) => self.messages.push(message),
            Event::DiskDone(_) => {
                let Request(socket, bytes) = self.requests.pop_front().expect("it was written");
                self.kernel.consume(socket, bytes.len() as u64);
                self.kernel.write(socket, bytes);
                self.is_writing = false;
            }
            Event::Accepted(_) | Event::Writable(_) | Event::DiskRecovered => {}
            Event::Closed(_, reason) => self.diary.push(format!("{reason:?}")),
            other => self.diary.push(format!("{other:?}")),
        }
        if self.diary.last().is_none_or(|it| it != "Crashed") {
            self.write_next();
        }
    }

    fn write_next(&mut self) {
        let Some(Request(_, bytes)) = self.requests.front().filter(|_| !self.is_writing) else {
            return;
        };
        if !self.kernel.begin_io(SERVER, 0) {
            return;
        }
        let disk = self.kernel.disk(SERVER).mount();
        let written = disk.open("log").or_else(|_| disk.create("log")).and_then(|mut file| {
            file.write_at(file.len()?, bytes)?;
            if self.skips_sync { Ok(()) } else { file.sync_data().and_then(|()| disk.sync_dir("")) }
        });
        self.is_writing = true;
        self.kernel.end_io(SERVER, 0);
        if let Err(error) = written {
            self.diary.push(error.kind().to_string());
            self.kernel.kill(SERVER);
        }
    }

    fn say(&mut self, text: &'static str, ms: u64) {
        self.kernel.write(self.socket, Bytes::from_static(text.as_bytes()));
        self.run(ms);
    }

    fn restart(&mut self) {
        (self.requests, self.is_writing, self.diary) = Default::default();
        self.kernel.spawn(SERVER);
        self.kernel.listen(SERVER, ADDRESS, 0).expect("it is free again");
    }

    fn reconnect(&mut self, address: &str, ms: u64) {
        self.kernel.close(self.socket);
        (self.socket, self.closed) = (self.kernel.connect(CLIENT, address.to_owned(), 0), None);
        self.run(ms);
    }

    fn file(&self) -> Vec<u8> {
        self.kernel.disk(SERVER).read_file("log").unwrap_or_default()
    }

    fn on_link(&self, effect: FaultEffect) -> u64 {
        self.kernel.link_effects(CLIENT, SERVER).since(&EffectCounts::default(), effect)
    }

    fn on_host(&self, effect: FaultEffect) -> u64 {
        self.kernel.host_effects(SERVER).since(&EffectCounts::default(), effect)
    }
}

#[test]
fn bytes_and_messages_arrive_in_order_and_before_the_end() {
    let mut world = World::new(1);
    for number in 0..50 {
        world.kernel.send(world.socket, number, 100);
        world.say("abc", 0);
    }
    world.run(1_000);
    assert_eq!(world.echoed, b"abc".repeat(50));
    assert_eq!(world.file(), world.echoed);
    world.kernel.send(world.socket, 50, 100);
    world.kernel.close(world.socket);
    world.run(10);
    assert_eq!(world.messages, (0..=50).collect::<Vec<_>>());
    assert_eq!(world.diary, ["Eof"]);
}

#[test]
fn a_cut_delays_until_a_retransmission_and_loses_nothing() {
    let mut world = World::new(1);
    world.kernel.cut(CLIENT, SERVER);
    world.say("a", 500);
    world.say("b", 500);
    assert!(!world.kernel.is_healthy(world.socket));
    world.kernel.heal(CLIENT, SERVER);
    // The timeouts end after about 200, 400, 800 and 1,600 ms.
    world.say("c", 605);
    assert_eq!(world.echoed, b"");
    world.run(20);
    assert_eq!((&world.echoed[..], world.on_link(FaultEffect::MessageHeld)), (&b"abc"[..], 2));
    assert!(world.kernel.is_healthy(world.socket));
}

#[test]
fn a_cut_of_the_way_back_stops_answers_and_handshakes_only() {
    let mut world = World::new(1);
    world.kernel.cut(SERVER, CLIENT);
    world.say("a", 100);
    assert_eq!((world.file(), world.echoed.len()), (b"a".to_vec(), 0));
    world.reconnect(ADDRESS, 1_500);
    world.kernel.heal(SERVER, CLIENT);
    // The SYN is repeated after 1 and 2 s.
    world.run(499);
    assert!(!world.kernel.poll_writable(world.socket));
    world.run(2);
    assert!(world.kernel.poll_writable(world.socket));
}

#[test]
fn a_reset_tells_both_ends_and_drops_what_is_in_flight() {
    let mut world = World::new(1);
    world.say("a", 0);
    world.kernel.reset(CLIENT, SERVER);
    world.say("b", 100);
    assert_eq!((world.closed, world.file()), (Some(CloseReason::Reset), Vec::new()));
    assert_eq!(world.diary, ["Reset"]);
    assert_eq!(world.on_link(FaultEffect::ConnectionBroken), 1);
}

#[test]
fn a_half_open_connection_shows_when_it_is_written_to() {
    let mut world = World::new(1);
    world.kernel.leave_half_open(CLIENT, SERVER);
    world.run(60_000);
    assert_eq!((world.closed, &*world.diary[0]), (None, "Reset"));
    world.say("a", 10);
    assert_eq!((world.closed, world.file()), (Some(CloseReason::Reset), Vec::new()));
}

#[test]
fn loss_delays_and_total_loss_resets() {
    let mut world = World::new(1);
    let lossy = |loss_per_10k| LinkQuality { loss_per_10k, ..LinkQuality::LAN };
    world.kernel.set_quality(CLIENT, SERVER, Some(&lossy(2_000)));
    (0..30).for_each(|_| world.say("ab", 1));
    world.run(10_000);
    assert_eq!(world.echoed, b"ab".repeat(30));
    assert!(world.on_link(FaultEffect::MessageRepeated) > 0);
    world.kernel.set_quality(CLIENT, SERVER, Some(&lossy(10_000)));
    world.say("c", 0);
    world.kernel.set_quality(CLIENT, SERVER, None);
    world.say("d", 100);
    assert_eq!((world.closed, world.file().len()), (Some(CloseReason::Reset), 60));
}

#[test]
fn only_unordered_messages_are_duplicated_and_reordered() {
    let received = |send: fn(&mut World, u32)| {
        let mut world = World::new(1);
        let duplicate_per_10k = 3_000;
        let reorder_per_10k = 3_000;
        let harsh = LinkQuality { duplicate_per_10k, reorder_per_10k, ..LinkQuality::LAN };
        world.kernel.set_quality(CLIENT, SERVER, Some(&harsh));
        (0..50).for_each(|number| send(&mut world, number));
        world.run(100);
        world.messages
    };
    let all: Vec<u32> = (0..50).collect();
    assert_eq!(received(|it, number| it.kernel.send(it.socket, number, 1)), all);
    let mut harsh = received(|it, number| it.kernel.send_unordered(it.socket, number, 1, |it| it));
    assert!(harsh.len() > 50 && !harsh.is_sorted());
    harsh.sort_unstable();
    harsh.dedup();
    assert_eq!(harsh, all);
}

#[test]
fn a_narrow_link_queues_until_it_is_widened() {
    let mut world = World::new(1);
    let narrow = LinkQuality { bandwidth: 1_000, ..LinkQuality::LAN };
    world.kernel.set_quality(CLIENT, SERVER, Some(&narrow));
    (0..10).for_each(|number| world.kernel.send(world.socket, number, 1_000));
    world.run(2_500);
    assert_eq!(world.messages, [0, 1]);
    world.kernel.set_quality(CLIENT, SERVER, None);
    world.kernel.send(world.socket, 10, 1_000);
    world.run(2);
    assert_eq!(world.messages, (0..=10).collect::<Vec<_>>());
}

#[test]
fn a_paused_process_fills_its_window_and_catches_up_in_order() {
    let mut world = World::new(1);
    world.kernel.pause(SERVER);
    let mut sent = Vec::new();
    while world.kernel.poll_writable(world.socket) {
        let chunk = vec![(sent.len() / 1_024) as u8; 1_024];
        sent.extend(&chunk);
        world.kernel.write(world.socket, chunk.into());
        world.run(10);
    }
    assert_eq!((sent.len(), world.echoed.len()), (300 << 10, 0));
    assert!(world.on_host(FaultEffect::EventHeld) >= 64);
    world.kernel.resume(SERVER);
    world.run(1_000);
    assert!(world.echoed == sent && world.kernel.poll_writable(world.socket));
}

#[test]
fn a_slow_processor_takes_events_one_by_one() {
    let mut world = World::new(1);
    world.kernel.set_step_time(SERVER, Duration::from_millis(100));
    (0..10).for_each(|number| world.kernel.send(world.socket, number, 1));
    world.run(350);
    assert_eq!(world.messages, [0, 1, 2, 3]);
    assert_eq!(world.kernel.next_in_batch(SERVER), None);
    world.kernel.set_step_time(SERVER, Duration::ZERO);
    world.run(100);
    assert_eq!(world.messages.len(), 10);
}

#[test]
fn a_killed_process_closes_its_sockets_and_keeps_its_writes() {
    let mut world = World::new(1);
    world.skips_sync = true;
    world.say("a", 10);
    world.kernel.schedule(SERVER, Duration::from_millis(50), "of the dead");
    world.kernel.kill(SERVER);
    world.run(2);
    assert_eq!((world.closed, world.file()), (Some(CloseReason::Eof), b"a".to_vec()));
    world.reconnect(ADDRESS, 3);
    assert_eq!(world.closed, Some(CloseReason::Refused));
    world.restart();
    world.reconnect(ADDRESS, 100);
    world.say("b", 10);
    assert_eq!((&world.echoed[..], world.diary.len()), (&b"ab"[..], 0));
}

#[test]
fn a_power_loss_is_silent_until_the_host_is_back() {
    let mut world = World::new(1);
    world.kernel.power_off(SERVER);
    world.say("a", 10_000);
    assert_eq!(world.closed, None);
    world.restart();
    world.run(3_000);
    assert_eq!((world.closed, world.file()), (Some(CloseReason::Reset), Vec::new()));
}

/// Whether an echoed write is lost at some crash point, with or without the planted defect.
#[test]
fn crash_points_find_a_missing_sync_and_nothing_else() {
    let kinds = &[OperationKind::Write, OperationKind::Sync, OperationKind::Metadata];
    let loses = |skips_sync: bool, cuts_power: bool| {
        let sides = [Side::Before, Side::Within, Side::After];
        (1..=8).flat_map(|count| sides.map(|side| (count, side))).any(|(count, side)| {
            let mut world = World::new(count.into());
            world.skips_sync = skips_sync;
            world.kernel.set_crash_point(
                SERVER,
                Some(CrashPoint { kinds, count, side, cuts_power, names_only: false }),
            );
            while world.diary.is_empty() {
                world.say("x", 10);
            }
            assert_eq!(world.diary, ["Crashed"]);
            !world.file().starts_with(&world.echoed)
        })
    };
    assert!(!loses(false, true) && !loses(false, false) && !loses(true, false));
    assert!(loses(true, true));
}

#[test]
fn a_disk_that_fakes_syncs_loses_echoed_writes_with_its_power() {
    let loses = |seed| {
        let mut world = World::new(seed);
        world.kernel.disk(SERVER).inject(Fault::SyncsLie);
        world.say("a", 10);
        world.kernel.power_off(SERVER);
        world.file() != world.echoed
    };
    assert!((0..10).any(loses));
}

#[test]
fn slow_and_hung_disks_delay_answers() {
    let mut world = World::new(1);
    world.kernel.disk(SERVER).inject(Fault::SyncTime(OperationTime::constant(100 * MS)));
    world.say("a", 150);
    world.kernel.hang_disk(SERVER);
    world.say("b", 10_000);
    assert_eq!(world.echoed, b"");
    world.kernel.recover_disk(SERVER);
    world.run(100);
    assert_eq!((&world.echoed[..], world.on_host(FaultEffect::OperationHung)), (&b"ab"[..], 1));
    // A write that finds the disk hung begins when it recovers.
    world.kernel.hang_disk(SERVER);
    world.say("c", 1_000);
    assert_eq!(world.file(), b"ab");
    world.kernel.recover_disk(SERVER);
    world.run(10);
    assert_eq!(world.echoed, b"abc");
}

#[test]
fn disk_errors_reach_the_process() {
    for fault in [Fault::Full, Fault::ReadOnly, Fault::WriteError, Fault::SyncError] {
        let mut world = World::new(1);
        world.kernel.disk(SERVER).inject(fault);
        world.say("a", 10);
        assert_eq!((world.diary.len(), world.echoed.len()), (1, 0), "{fault:?}");
        let effects = [FaultEffect::OperationRefused, FaultEffect::OperationFailed];
        assert!(effects.iter().any(|it| world.on_host(*it) > 0), "{fault:?}");
    }
}

#[test]
fn disks_are_rolled_back_damaged_and_wiped() {
    let mut world = World::new(1);
    world.say("a", 10);
    world.kernel.remember_disk(SERVER);
    world.say("b", 10);
    world.kernel.kill(SERVER);
    world.kernel.roll_back_disk(SERVER);
    assert_eq!(world.file(), b"a");
    assert!(world.kernel.disk(SERVER).rot("log", 0) && world.file() != b"a");
    world.kernel.wipe_disk(SERVER);
    assert_eq!((world.file().len(), world.on_host(FaultEffect::Damage)), (0, 1));
}

#[test]
fn a_deadline_follows_the_hosts_clock_and_its_last_setting() {
    let due_after_ms = |faults: &[ClockFault]| {
        let mut world = World::new(1);
        let now = world.kernel.clocks(SERVER).monotonic;
        world.kernel.set_deadline(SERVER, Some(now + Duration::from_millis(100)));
        world.kernel.set_deadline(SERVER, Some(now + Duration::from_millis(300)));
        faults.iter().for_each(|fault| world.kernel.skew_clocks(SERVER, *fault));
        (1..1_000).find(|_| {
            world.run(1);
            world.diary == ["Deadline"]
        })
    };
    assert_eq!(due_after_ms(&[ClockFault::JumpWall { by_ms: 5_000 }]), Some(300));
    assert_eq!(due_after_ms(&[ClockFault::Drift { ppm: 500_000 }]), Some(200));
    assert_eq!(due_after_ms(&[ClockFault::Drift { ppm: -500_000 }]), Some(600));
    assert_eq!(due_after_ms(&[ClockFault::Freeze]), None);
    assert_eq!(due_after_ms(&[ClockFault::Freeze, ClockFault::Drift { ppm: 0 }]), Some(300));
}

#[test]
fn names_resolve_at_each_attempt_and_an_address_has_one_listener() {
    let mut world = World::new(1);
    world.reconnect("Echo:7", 10);
    assert_eq!(world.closed, Some(CloseReason::Refused));
    world.kernel.names().insert("echo".to_owned(), [10, 0, 0, 1].into());
    world.reconnect("Echo:7", 10);
    world.say("a", 10);
    assert_eq!(world.echoed, b"a");
    assert_eq!(world.kernel.listen(CLIENT, ADDRESS, 0), Err(AddressInUse));
    world.kernel.stop_listening(SERVER, 0);
    assert_eq!(world.kernel.listen(CLIENT, ADDRESS, 0), Ok(()));
}

#[test]
fn only_equal_runs_have_equal_hashes() {
    let hash = |seed, text| {
        let mut world = World::new(seed);
        world.say(text, 10);
        world.kernel.power_off(SERVER);
        world.kernel.hash()
    };
    assert_eq!(hash(1, "a"), hash(1, "a"));
    assert_ne!(hash(1, "a"), hash(2, "a"));
    assert_ne!(hash(1, "a"), hash(1, "b"));
}
