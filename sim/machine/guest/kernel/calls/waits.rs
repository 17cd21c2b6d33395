//! The blocking calls that need extra work before or after the wait, such as reporting the time
//! left.

use crate::Kernel;
use crate::abi::EINTR;
use crate::machine::user;
use crate::outcome::{Channel, Outcome, Stop, Wait};
use crate::parts::clock::TimeFormat;
use crate::parts::readiness::count_or_wait;

impl Kernel {
    /// Applies the signal mask at this address, unless it is null, until the current call returns.
    pub fn with_mask(&mut self, mask: u64) -> &mut Kernel {
        self.scheduler.current().signals.mask_during_call(mask);
        self
    }

    /// Sleeps for `span` nanoseconds, or forever. If a signal interrupts the sleep, the time left
    /// is written to the address `remainder`.
    pub fn sleep(&mut self, span: Option<u64>, remainder: u64) -> Outcome {
        let wait = Wait::interruptible(Channel::Sleep, span).timing_out_with(Ok(0));
        let outcome = self.settle(Err(wait.into()));
        if let Err(Stop::Errno(EINTR)) = outcome {
            let left = self.scheduler.time_left();
            user::write_optional(remainder, TimeFormat::Timespec.encode(left));
        }
        outcome
    }

    pub fn epoll_wait(&mut self, epoll: u64, to: u64, room: u64, timeout: Option<u64>) -> Outcome {
        let epoll = self.hold(epoll)?;
        self.poll_calls().epoll_wait(epoll, to, room as i32, timeout)
    }

    /// Serves `select` and `pselect6`. They differ in the `format` of the timeout.
    pub fn select(
        &mut self,
        [limit, input, output, urgent, timeout, _]: [u64; 6],
        format: TimeFormat,
    ) -> Outcome {
        let limit = u64::from(limit as u32);
        let selection = self.poll_calls().select(limit, [input, output, urgent])?;
        let span = user::read_optional(timeout).map(|time| format.decode(time));
        let outcome = self.settle(count_or_wait(selection.count(), Channel::Poll, span));
        // Linux updates the timeout with the time left. It stays as it is if descriptors were ready
        // at once.
        if !matches!(outcome, Err(Stop::Blocked))
            && (selection.count() == 0 || self.scheduler.call().is_woken)
        {
            user::write_optional(timeout, format.encode(self.scheduler.time_left()));
        }
        if outcome.is_ok() {
            selection.write();
        }
        outcome
    }
}
