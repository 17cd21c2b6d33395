//! Signals, and what parents learn of their children.

use crate::abi::*;
use crate::outcome::{Channel, ERESTART, Exit, Wait, or_progress};
use crate::parts::signals::{Queue, Signal, bit};
use crate::{Guest, address};

const CHILD: u64 = 101;
const WNOHANG: u64 = 1;
const WUNTRACED: u64 = 2;

fn with_child() -> Guest {
    let mut guest = Guest::new();
    let child = guest.processes.add_child(&mut guest.descriptions, CHILD as u32, 0, SIGCHLD);
    guest.spawn(child);
    guest
}

#[test]
fn lower_signals_come_first_and_only_real_time_signals_queue_up() {
    let mut queue = Queue::default();
    for number in [34, SIGALRM, 34, SIGALRM, SIGPIPE, SIGUSR1] {
        queue.add(Signal::of_kernel(number));
    }
    let taken = std::iter::from_fn(|| queue.take(!bit(SIGPIPE))).map(|signal| signal.number);
    assert_eq!(Vec::from_iter(taken), [SIGUSR1, SIGALRM, 34, 34]);
}

#[test]
fn a_blocked_signal_ends_the_guest_only_when_it_is_unblocked() {
    let mut guest = Guest::new();
    guest.scheduler.current().signals.set_mask(u64::MAX);
    assert!(!guest.scheduler.current().signals.blocks(SIGKILL));
    assert_eq!(guest.signals().signal_all(SIGALRM), Ok(()));
    assert_eq!(guest.signals().deliver(None), Ok(()));
    guest.scheduler.current().signals.set_mask(0);
    assert_eq!(guest.signals().deliver(None), Err(Exit { code: 0, signal: SIGALRM as u32 }));
}

#[test]
fn a_handler_interrupts_a_wait_which_restarts_unless_it_has_a_timeout() {
    for (timeout, errno) in [(None, ERESTART), (Some(9), EINTR), (Some(0), ETIMEDOUT)] {
        let mut guest = Guest::new();
        let mut with_handler = [0x1000_u64, 0, 0, 0];
        guest.signals().sigaction(SIGALRM, address(&mut with_handler), 0).unwrap();
        guest.signals().signal_all(SIGALRM).unwrap();
        let wait = Wait::restartable(Channel::Lock, timeout);
        assert_eq!(guest.signals().wait(wait), Err(errno.into()));
    }
}

#[test]
fn a_wait_after_a_partial_transfer_cannot_fail() {
    let wait = || Wait::restartable(Channel::Poll, None);
    assert_eq!(or_progress(Err(wait().into()), 0), Err(wait().into()));
    let expected = Wait { at_timeout: Ok(3), at_signal: Ok(3), ..wait() };
    assert_eq!(or_progress(Err(wait().into()), 3), Err(expected.into()));
}

#[test]
fn a_killed_child_is_reaped_once() {
    let mut guest = with_child();
    assert_eq!(guest.processes.wait4(CHILD, 0, WNOHANG, 0), Ok(0));
    guest.signals().kill(CHILD, SIGKILL, 0).unwrap();
    assert_eq!(guest.processes.take_dying(), [1]);
    guest.signals().make_zombie(1).unwrap();
    let mut status = 0_u32;
    assert_eq!(guest.processes.wait4(CHILD, address(&mut status), 0, 0), Ok(CHILD));
    assert_eq!(status, 9);
    assert_eq!(guest.processes.wait4(CHILD, 0, 0, 0), Err(ECHILD.into()));
}

#[test]
fn a_stopped_child_does_not_run_and_is_reported_on_request() {
    let mut guest = with_child();
    guest.signals().kill(CHILD, SIGSTOP, 0).unwrap();
    assert!((0..32).all(|_| guest.scheduler.choose().unwrap().process == 0));
    assert_eq!(guest.processes.wait4(CHILD, 0, WNOHANG, 0), Ok(0));
    assert_eq!(guest.processes.wait4(CHILD, 0, WUNTRACED, 0), Ok(CHILD));
}

#[test]
fn waitid_does_not_read_an_id_as_a_selector_of_wait4() {
    const P_PID: u64 = 1;
    const P_PGID: u64 = 2;
    const WEXITED: u64 = 4;
    let mut guest = with_child();
    for (kind, id, errno) in [(P_PID, 0, EINVAL), (P_PID, u64::MAX, EINVAL), (P_PGID, 1, ECHILD)] {
        let outcome = guest.processes.waitid([kind, id, 0, WEXITED | WNOHANG, 0, 0]);
        assert_eq!(outcome, Err(errno.into()));
    }
}
