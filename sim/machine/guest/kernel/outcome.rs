//! How an attempt at a system call ends.
//!
//! A part of the kernel cannot see whether a signal interrupts a wait, and cannot end the guest. It
//! returns an `Action` instead, which the kernel performs to get the result of the call.

use alloc::string::String;

use crate::abi::{EINTR, ETIMEDOUT, Errno};

/// Like Linux's ERESTARTSYS: the call is restarted if the handler has `SA_RESTART`, and otherwise
/// fails with EINTR.
pub const ERESTART: Errno = Errno(512);

pub type Outcome<T = u64> = Result<T, Stop>;

/// Identifies an open file description, in every part that has state for it.
pub type DescriptionId = usize;

/// The identity of a futex: an address space or a shared file, and an offset in it.
pub type Futex = (u64, u64);

/// Why a call has no result.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// The call has failed.
    Errno(Errno),
    /// The calling thread blocks, and will retry the call.
    Blocked,
    /// The call has ended the calling thread, as `exit` and `execve` do, so it never returns.
    ThreadEnded,
    /// The result depends on this action. No caller may drop it.
    Action(Action),
}

/// What the kernel must do to finish a call.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Blocks the thread, unless a signal or the timeout ends the wait.
    Wait(Wait),
    /// Sends the thread `SIGPIPE`, and fails the call with EPIPE.
    BrokenPipe,
    /// See [`refuse`].
    Refuse { what: String, errno: Errno },
    /// See [`privileged`].
    RefusePrivilege,
    /// See [`unsupported`].
    Unsupported { what: String },
    /// Ends the guest.
    Exit(Exit),
}

/// How the first process, and with it the guest, has ended. `code` counts only if `signal` is 0.
#[derive(Debug, PartialEq, Eq)]
pub struct Exit {
    pub code: i32,
    pub signal: u32,
}

/// A wait that a signal can interrupt.
#[derive(Debug, PartialEq, Eq)]
pub struct Wait {
    pub channel: Channel,
    /// In nanoseconds, from the first wait of the call on.
    pub timeout: Option<u64>,
    /// The result of the call if the time runs out.
    pub at_timeout: Result<u64, Errno>,
    /// The result of the call if a signal handler interrupts it.
    pub at_signal: Result<u64, Errno>,
}

/// The event that wakes a thread, besides its deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Channel {
    /// The thread waits for no event.
    #[default]
    None,
    /// Only a signal wakes the thread.
    Sleep,
    Futex(Futex),
    /// A change of an open file.
    Description(DescriptionId),
    /// A change of any open file description, for `poll` and `select`.
    Poll,
    /// The release of a file's lock.
    Lock,
    /// A change of some child process.
    Child,
    /// The child of a `vfork` gives the address space back. No signal interrupts this.
    Vfork,
    /// The world's answer. No signal interrupts this either.
    Answer,
}

impl Wait {
    /// For a call that a signal handler always ends with EINTR.
    pub fn interruptible(channel: Channel, timeout: Option<u64>) -> Wait {
        Wait { channel, timeout, at_timeout: Err(ETIMEDOUT), at_signal: Err(EINTR) }
    }

    /// For a call that `SA_RESTART` restarts unless it has a timeout (signal(7)).
    pub fn restartable(channel: Channel, timeout: Option<u64>) -> Wait {
        let errno = if timeout.is_none() { ERESTART } else { EINTR };
        Wait { at_signal: Err(errno), ..Wait::interruptible(channel, timeout) }
    }

    pub fn timing_out_with(self, at_timeout: Result<u64, Errno>) -> Wait {
        Wait { at_timeout, ..self }
    }
}

impl From<Errno> for Stop {
    fn from(errno: Errno) -> Stop {
        Stop::Errno(errno)
    }
}

impl From<Wait> for Stop {
    fn from(wait: Wait) -> Stop {
        Stop::Action(Action::Wait(wait))
    }
}

impl From<Exit> for Stop {
    fn from(exit: Exit) -> Stop {
        Stop::Action(Action::Exit(exit))
    }
}

/// The outcome of a call that returns nothing.
pub fn done((): ()) -> Outcome {
    Ok(0)
}

/// Fails a call that Linux would have served, and tells the world that it "cannot `what`".
pub fn refuse<T>(what: impl Into<String>, errno: Errno) -> Outcome<T> {
    Err(Stop::Action(Action::Refuse { what: what.into(), errno }))
}

/// Fails a call that Linux serves only for root.
pub fn privileged<T>() -> Outcome<T> {
    Err(Stop::Action(Action::RefusePrivilege))
}

/// Ends the guest, because the current thread needs what the sandbox lacks.
pub fn unsupported<T>(what: impl Into<String>) -> Outcome<T> {
    Err(Stop::Action(Action::Unsupported { what: what.into() }))
}

/// A call that has moved some bytes returns their number instead of an error.
pub fn or_progress(outcome: Outcome, moved: u64) -> Outcome {
    match outcome {
        Err(Stop::Errno(_)) if moved > 0 => Ok(moved),
        Err(Stop::Action(Action::Wait(wait))) if moved > 0 => {
            Err(Wait { at_timeout: Ok(moved), at_signal: Ok(moved), ..wait }.into())
        }
        outcome => outcome,
    }
}
