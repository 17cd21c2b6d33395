//! Ctrl-C, and the signal by which services are stopped: the first ends a command with what it has,
//! the second ends it at once. And pipes whose reader is gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGINT, SIGPIPE, SIGTERM};
use signal_hook::flag::{register, register_conditional_shutdown};

use super::Usage;

/// The exit code of a command that was interrupted and had found nothing: as of a process that the
/// signal ends.
const INTERRUPTED: u8 = 128 + SIGINT as u8;
/// The exit code of one that nobody reads any more.
const UNREAD: u8 = 128 + SIGPIPE as u8;

/// Whether somebody has interrupted the command.
#[derive(Clone, Debug)]
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// From now on.
    pub fn catch() -> Result<Interrupt, Usage> {
        let flag = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            // In this order: the first signal finds the flag down, and puts it up.
            register_conditional_shutdown(signal, i32::from(INTERRUPTED), flag.clone())
                .and_then(|_| register(signal, flag.clone()))
                .map_err(|error| Usage(format!("cannot install signal handlers: {error}")))?;
        }
        Ok(Interrupt(flag))
    }

    /// Nothing new is begun once it is set.
    pub fn flag(&self) -> &AtomicBool {
        &self.0
    }

    /// Whether it has come.
    pub fn is_requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// The exit code of what would have ended with another one if it had come to its end.
    pub fn code(&self, code: u8) -> u8 {
        if self.is_requested() && code == 0 { INTERRUPTED } else { code }
    }
}

/// Ends quietly when the reader of what is written has gone, as `detsim list | head` does: Rust
/// would panic.
pub fn end_with_the_reader() {
    let always = Arc::new(AtomicBool::new(true));
    // Without it there is a message more, no harm.
    let _ = register_conditional_shutdown(SIGPIPE, i32::from(UNREAD), always);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_passed_so_far_ends_with_the_signal_s_code() {
        let interrupt = Interrupt(Arc::new(AtomicBool::new(false)));
        assert_eq!((interrupt.code(0), interrupt.code(1)), (0, 1));
        interrupt.flag().store(true, Ordering::Relaxed);
        assert_eq!((interrupt.code(0), interrupt.code(1)), (130, 1));
    }
}
