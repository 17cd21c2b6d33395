//! The clock, the scheduler and timers.

use crate::abi::EAGAIN;
use crate::outcome::{Channel, Stop};
use crate::parts::clock::{Clock, SECOND, TimeFormat};
use crate::parts::scheduler::NextTurn;
use crate::parts::timers::{Expiry, TimerId, Timers};
use crate::protocol::{Clocks, NEVER, QUANTUM_NS};
use crate::{Guest, address, buffer, turn_at};

#[test]
fn a_monotonic_clock_runs_at_its_rate_and_never_goes_back() {
    let mut clock = Clock::default();
    clock.begin_turn(Clocks { monotonic_span: 2 * QUANTUM_NS, ..turn_at(0) });
    assert_eq!(clock.when(101), 51);
    assert_eq!(clock.when(2 * QUANTUM_NS + 1), NEVER);
    clock.advance(100);
    clock.begin_turn(turn_at(150));
    assert_eq!(clock.monotonic(), 200);
}

#[test]
fn the_seed_decides_the_order_of_threads() {
    let order = |seed| {
        let mut guest = Guest::new();
        guest.spawn(0);
        guest.scheduler.reseed(seed);
        [(); 32].map(|()| guest.scheduler.choose().unwrap().id)
    };
    assert_eq!(order(1), order(1));
    assert_ne!(order(1), order(2));
}

#[test]
fn a_wake_up_reaches_only_its_channel_and_takes_time() {
    let mut guest = Guest::new();
    guest.spawn(0);
    let mut scheduler = guest.scheduler;
    while scheduler.choose().is_some() {
        assert_eq!(scheduler.block::<()>(Channel::Lock), Err(Stop::Blocked));
    }
    assert_eq!(scheduler.idle(NEVER), Some(NextTurn { ready: NEVER, deadline: NEVER }));
    assert_eq!(scheduler.wake(Channel::Poll, 1), 0);
    assert_eq!(scheduler.wake(Channel::Lock, 1), 1);
    assert!(scheduler.choose().is_none());
    assert_eq!(scheduler.idle(NEVER), None);
    assert_eq!(scheduler.choose().unwrap().id, 100);
}

#[test]
fn a_call_that_waits_again_keeps_its_deadline() {
    let mut scheduler = Guest::new().scheduler;
    let deadline = scheduler.deadline_of_call(Some(1_000)).unwrap();
    scheduler.clock_mut().advance(deadline - 1);
    assert_eq!(scheduler.deadline_of_call(Some(1_000)), Some(deadline));
    scheduler.clock_mut().advance(1);
    assert_eq!(scheduler.deadline_of_call(Some(1_000)), None);
}

#[test]
fn a_timerfd_counts_the_periods_that_it_has_missed() {
    let mut clock = Clock::default();
    let mut timers = Timers::default();
    timers.open_timerfd(7, 1);
    let mut every_10_from_100 = [0_u64, 10, 0, 100];
    timers.exchange(&clock, TimerId::File(7), 0, address(&mut every_10_from_100), 0).unwrap();
    assert!(timers.expire_next(&clock).is_none());
    clock.begin_turn(turn_at(125));
    assert!(matches!(timers.expire_next(&clock), Some(Expiry::Readable(7))));
    assert_eq!(timers.deadline(), 130);
    let mut count = 0_u64;
    assert_eq!(timers.read_timerfd(7, buffer(&mut count)), Ok(8));
    assert_eq!(count, 3);
    assert_eq!(timers.read_timerfd(7, buffer(&mut count)), Err(EAGAIN.into()));
}

#[test]
fn an_alarm_survives_execve_and_a_posix_timer_does_not() {
    let mut timers = Timers::default();
    timers.alarm(&Clock::default(), 1, 5).unwrap();
    timers.timer_create(1, 1, 0, address(&mut 0_u32)).unwrap();
    timers.remove_at_exec(1);
    assert!(timers.timer_delete(TimerId::Posix(1, 0)).is_err());
    assert_eq!(timers.deadline(), 5 * SECOND);
    timers.remove_at_exit(1);
    assert_eq!(timers.deadline(), NEVER);
}

#[test]
fn a_timeout_that_is_too_long_saturates() {
    assert_eq!(TimeFormat::Timeval.decode([1, 2]), SECOND + 2_000);
    assert_eq!(TimeFormat::Timeval.decode([0, u64::MAX / 2]), NEVER);
    assert_eq!(TimeFormat::Timeval.encode(SECOND + 2_999), [1, 2]);
}
