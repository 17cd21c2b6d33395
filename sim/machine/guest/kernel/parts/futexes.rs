//! `futex`. The waiters are threads that the scheduler has blocked, so there is no state here.

use super::clock::{CLOCK_MONOTONIC, CLOCK_REALTIME, timespec};
use super::scheduler::Scheduler;
use super::spaces::Spaces;
use crate::abi::{EAGAIN, ENOSYS};
use crate::machine::user;
use crate::outcome::{Channel, Outcome, Wait, refuse, unsupported};

const WAIT: u64 = 0;
const WAKE: u64 = 1;
const REQUEUE: u64 = 3;
const CMP_REQUEUE: u64 = 4;
const WAKE_OP: u64 = 5;
const WAIT_BITSET: u64 = 9;
const WAKE_BITSET: u64 = 10;
const PRIVATE: u64 = 128;
const REALTIME: u64 = 256;

/// Serves `futex`. Bit sets are ignored, and requeued threads are woken instead. At worst that
/// causes a spurious wake-up, which futex(2) allows. `val3` is the bit set, or the value that
/// `CMP_REQUEUE` expects.
pub fn futex(
    scheduler: &mut Scheduler,
    spaces: &Spaces,
    [address, operation, value, timeout, _, val3]: [u64; 6],
) -> Outcome {
    let is_realtime = operation & REALTIME != 0;
    let channel = channel_of(spaces, address, operation);
    let value = value as u32;
    // The low seven bits are the command, and the others are flags.
    let command = operation & 127;
    let timeout = match command {
        // The commands that do not wait return here.
        WAKE => return Ok(scheduler.wake(channel, value.into())),
        WAKE_BITSET if val3 as u32 == u32::MAX => return Ok(scheduler.wake(channel, value.into())),
        CMP_REQUEUE if user::read::<u32>(address) != val3 as u32 => return Err(EAGAIN.into()),
        // It is not known which waiters are meant, so all of them are woken.
        WAKE_BITSET | REQUEUE | CMP_REQUEUE => return Ok(scheduler.wake(channel, u64::MAX)),
        WAIT => timespec(timeout),
        WAIT_BITSET if is_realtime => scheduler.clock().until(CLOCK_REALTIME, timeout),
        WAIT_BITSET => scheduler.clock().until(CLOCK_MONOTONIC, timeout),
        WAKE_OP => return unsupported("serve FUTEX_WAKE_OP"),
        // The remaining commands of futex(2) are those for priority inheritance. A number that
        // Linux does not know fails in the same way.
        _ => return refuse("use futexes with priority inheritance", ENOSYS),
    };
    if scheduler.call().is_woken {
        Ok(0)
    } else if user::read::<u32>(address) != value {
        Err(EAGAIN.into())
    } else if command == WAIT && spaces.current().is_go() {
        // Go's runtime repeats the call by itself.
        Err(Wait::interruptible(channel, timeout).into())
    } else {
        Err(Wait::restartable(channel, timeout).into())
    }
}

/// Clears the futex of the current thread, which exits, and wakes a thread that joins it.
pub fn clear_at_exit(scheduler: &mut Scheduler, spaces: &Spaces) {
    let address = scheduler.current().exit_futex;
    user::write_optional(address, 0_u32);
    // Linux wakes this futex as a shared one, without the flag `PRIVATE`.
    scheduler.wake(channel_of(spaces, address, 0), 1);
}

/// Identifies a futex by its inode and offset if it is in a shared mapping, and otherwise by its
/// address space and address. The index of the space is inverted, so that it cannot equal an inode
/// number.
fn channel_of(spaces: &Spaces, address: u64, flags: u64) -> Channel {
    let is_private = flags & PRIVATE != 0;
    let shared = if is_private { None } else { spaces.current().memory().shared_place(address) };
    Channel::Futex(shared.unwrap_or((!(spaces.current_index() as u64), address)))
}
