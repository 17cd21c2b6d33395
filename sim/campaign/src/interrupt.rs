//! Signal handling. The first SIGINT or SIGTERM stops a command gracefully with partial results;
//! the second exits at once. SIGPIPE exits quietly.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGINT, SIGPIPE, SIGTERM};
use signal_hook::flag::{register, register_conditional_shutdown};

use crate::Usage;

/// The exit code of an interrupted command without findings, as if SIGINT had killed it.
const INTERRUPTED: u8 = 128 + SIGINT as u8;
/// The exit code after a broken pipe.
const UNREAD: u8 = 128 + SIGPIPE as u8;

/// Whether the command was interrupted.
#[derive(Clone, Debug)]
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Installs the signal handlers.
    ///
    /// # Errors
    ///
    /// If the operating system refuses them.
    pub fn catch() -> Result<Interrupt, Usage> {
        let flag = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            // Order matters: the first signal must test the flag before setting it.
            register_conditional_shutdown(signal, i32::from(INTERRUPTED), flag.clone())
                .and_then(|_| register(signal, flag.clone()))
                .map_err(|error| Usage(format!("cannot install signal handlers: {error}")))?;
        }
        Ok(Interrupt(flag))
    }

    /// The flag that stops new work from starting.
    pub fn flag(&self) -> &AtomicBool {
        &self.0
    }

    /// The flag, for a world that ends its run with it.
    pub fn shared(self) -> Arc<AtomicBool> {
        self.0
    }

    /// Whether a signal has arrived.
    pub fn is_requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Replaces a successful exit code with 130 if the command was interrupted.
    pub fn code(&self, code: u8) -> u8 {
        if self.is_requested() && code == 0 { INTERRUPTED } else { code }
    }
}

/// Exits quietly on a broken pipe, as in `detsim list | head`, where Rust would panic.
pub fn exit_on_broken_pipe() {
    let always = Arc::new(AtomicBool::new(true));
    // If this fails, a broken pipe only prints an extra message.
    let _ = register_conditional_shutdown(SIGPIPE, i32::from(UNREAD), always);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupt_overrides_only_a_successful_exit_code() {
        let interrupt = Interrupt(Arc::new(AtomicBool::new(false)));
        assert_eq!((interrupt.code(0), interrupt.code(1)), (0, 1));
        interrupt.flag().store(true, Ordering::Relaxed);
        assert_eq!((interrupt.code(0), interrupt.code(1)), (130, 1));
    }
}
