//! Tests of how relays forward, delay and break connections, dialing as a client or as a member.

use std::io::{Read, Write};

use super::*;

const CLIENTS_TO: Link = (End::Clients, End::Member(MemberIndex(1)));
const TO_CLIENTS: Link = (End::Member(MemberIndex(1)), End::Clients);

/// A relay, and the client's and the member's end of a connection through it.
fn connected() -> (Relays, TcpStream, TcpStream) {
    let member = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut relays = Relays::default();
    let upstream = member.local_addr().unwrap().to_string();
    relays.add(MemberIndex(1), Dialers::Clients, "127.0.0.1:0", &upstream).unwrap();
    let mut here = TcpStream::connect(relays.listening[0]).unwrap();
    let (mut there, _) = member.accept().unwrap();
    here.write_all(b"a").unwrap();
    assert_eq!(&read(&mut there), b"a");
    (relays, here, there)
}

fn read(from: &mut TcpStream) -> [u8; 1] {
    let mut byte = [0];
    from.read_exact(&mut byte).unwrap();
    byte
}

fn done(relays: &Relays, link: Link, deed: FaultEffect) -> u64 {
    relays.effect_counts(link).since(&EffectCounts::default(), deed)
}

#[test]
fn a_dialing_member_is_identified_by_its_process() {
    let member = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut relays = Relays::default();
    let upstream = member.local_addr().unwrap().to_string();
    relays.add(MemberIndex(1), Dialers::Peers, "127.0.0.1:0", &upstream).unwrap();
    relays.set_process(MemberIndex(0), std::process::id());
    let mut here = TcpStream::connect(relays.listening[0]).unwrap();
    let (mut there, _) = member.accept().unwrap();
    relays.reset((End::Member(MemberIndex(0)), End::Member(MemberIndex(2))));
    here.write_all(b"a").unwrap();
    assert_eq!(&read(&mut there), b"a");
    relays.reset((End::Member(MemberIndex(0)), End::Member(MemberIndex(1))));
    assert_eq!(there.read(&mut [0]).unwrap_or(0), 0);
}

#[test]
fn a_cut_link_holds_bytes_back_until_it_heals() {
    let (relays, mut here, mut there) = connected();
    relays.cut(CLIENTS_TO);
    here.write_all(b"b").unwrap();
    // The reverse direction works, and the cut one delivers nothing until it heals.
    there.write_all(b"c").unwrap();
    assert_eq!(&read(&mut here), b"c");
    there.set_nonblocking(true).unwrap();
    assert!(there.read(&mut [0]).is_err());
    there.set_nonblocking(false).unwrap();
    while done(&relays, CLIENTS_TO, FaultEffect::ByteHeld) == 0 {
        std::thread::yield_now();
    }
    relays.heal(CLIENTS_TO);
    assert_eq!(&read(&mut there), b"b");
    assert_eq!(done(&relays, CLIENTS_TO, FaultEffect::ByteHeld), 1);
    assert_eq!(done(&relays, TO_CLIENTS, FaultEffect::ByteHeld), 0);
}

#[test]
fn a_reset_ends_both_sides_and_is_counted() {
    let (relays, mut here, mut there) = connected();
    relays.reset(TO_CLIENTS);
    assert_eq!(here.read(&mut [0]).unwrap_or(0), 0);
    assert_eq!(there.read(&mut [0]).unwrap_or(0), 0);
    assert_eq!(done(&relays, TO_CLIENTS, FaultEffect::ConnectionBroken), 1);
}

/// Cuts the clients' link, and dials.
fn dial_during_cut(relays: &Relays) -> TcpStream {
    relays.cut(CLIENTS_TO);
    let late = TcpStream::connect(relays.listening[0]).unwrap();
    while done(relays, CLIENTS_TO, FaultEffect::ConnectUnanswered) == 0 {
        std::thread::yield_now();
    }
    late
}

#[test]
fn a_connection_dialed_during_a_cut_becomes_half_open_too() {
    let (relays, _here, _there) = connected();
    let mut late = dial_during_cut(&relays);
    relays.half_open(CLIENTS_TO);
    assert_eq!(done(&relays, CLIENTS_TO, FaultEffect::ConnectionBroken), 2);
    late.set_nonblocking(true).unwrap();
    assert!(late.read(&mut [0]).is_err(), "it is told");
    late.set_nonblocking(false).unwrap();
    relays.heal(CLIENTS_TO);
    assert_eq!(late.read(&mut [0]).unwrap_or(0), 0);
}

#[test]
fn a_reset_ends_a_connection_that_was_dialed_during_a_cut() {
    let (relays, _here, _there) = connected();
    let mut late = dial_during_cut(&relays);
    relays.reset(TO_CLIENTS);
    assert_eq!(done(&relays, TO_CLIENTS, FaultEffect::ConnectionBroken), 2);
    assert_eq!(late.read(&mut [0]).unwrap_or(0), 0);
}

#[test]
fn a_client_detects_a_half_open_connection_when_it_sends() {
    let (relays, mut here, mut there) = connected();
    relays.half_open(CLIENTS_TO);
    assert_eq!(there.read(&mut [0]).unwrap_or(0), 0);
    here.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    assert!(here.read(&mut [0]).is_err(), "it is told");
    here.set_read_timeout(None).unwrap();
    here.write_all(b"b").unwrap();
    assert_eq!(here.read(&mut [0]).unwrap_or(0), 0);
}

#[test]
fn a_member_detects_a_half_open_connection_when_it_sends() {
    let (relays, mut here, mut there) = connected();
    relays.half_open(TO_CLIENTS);
    assert_eq!(here.read(&mut [0]).unwrap_or(0), 0);
    there.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    assert!(there.read(&mut [0]).is_err(), "it is told");
    there.set_read_timeout(None).unwrap();
    there.write_all(b"b").unwrap();
    assert_eq!(there.read(&mut [0]).unwrap_or(0), 0);
    assert_eq!(done(&relays, TO_CLIENTS, FaultEffect::ConnectionBroken), 1);
}

#[test]
fn latency_and_bandwidth_limits_delay_bytes_until_lifted() {
    let (relays, mut here, mut there) = connected();
    let slow = Duration::from_millis(60);
    let quality = LinkQuality {
        latency: (slow, slow),
        loss_per_10k: 0,
        duplicate_per_10k: 0,
        reorder_per_10k: 0,
        tail_per_10k: 0,
        bandwidth: 100,
    };
    relays.shape(CLIENTS_TO, Some(quality));
    let began = Instant::now();
    here.write_all(b"b").unwrap();
    assert_eq!(&read(&mut there), b"b");
    // One byte at 100 bytes per second, plus the latency.
    assert!(began.elapsed() >= slow + Duration::from_millis(10));
    assert_eq!(done(&relays, CLIENTS_TO, FaultEffect::ByteSlowed), 1);
    // A backlog of over a minute is delivered as soon as the limit is lifted.
    here.write_all(&[7; 10_000]).unwrap();
    while done(&relays, CLIENTS_TO, FaultEffect::ByteSlowed) <= 10_000 {
        std::thread::yield_now();
    }
    relays.shape(CLIENTS_TO, None);
    there.read_exact(&mut [0; 10_000]).unwrap();
}
