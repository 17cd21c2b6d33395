//! Catches a member's panics and reports them with their source location, without printing them.
//!
//! The standard hook prints every panic, but in a sweep a member's panic is a finding, not output.
//! The hook installed here is silent inside `guard`, and forwards all other panics.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::sync::Once;

thread_local! {
    /// Whether this thread is inside `guard`.
    static IS_GUARDED: Cell<bool> = const { Cell::new(false) };
    /// The source location of the last guarded panic, which only the hook can see.
    static LOCATION: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Source directories of the simulator's code that runs inside `guard`. A panic there is our bug,
/// not the member's. They may occur anywhere in a location, because the compiler records absolute
/// paths when another workspace depends on these crates.
const SIMULATOR_SOURCES: [&str; 2] = ["sim/machine/kernel/src/", "sim/worlds/"];

static HOOK: Once = Once::new();

/// Runs code that may panic. Returns a panic's description as the error. Calls must not nest.
///
/// # Panics
///
/// If the panic comes from the kernel or from a world, so that it is not blamed on the member.
pub(crate) fn guard<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    HOOK.call_once(install);
    IS_GUARDED.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(code));
    IS_GUARDED.set(false);
    result.map_err(|payload| {
        let is_ours = LOCATION.with_borrow(|location| {
            SIMULATOR_SOURCES.iter().any(|source| location.contains(source))
        });
        let description = describe(payload);
        assert!(!is_ours, "the simulation {description}");
        description
    })
}

/// Installs the hook that silences guarded panics.
fn install() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info: &PanicHookInfo<'_>| {
        if IS_GUARDED.get() {
            LOCATION.set(info.location().map(ToString::to_string).unwrap_or_default());
        } else {
            before(info);
        }
    }));
}

/// Formats a caught panic's location and message.
fn describe(payload: Box<dyn Any + Send>) -> String {
    let message = detsim_record::words::panic_message(&*payload);
    let location = LOCATION.take();
    format!("panicked at {location}: {message}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caught_panic_reports_its_message_and_location() {
        let reported = guard(|| bytes::Bytes::new().slice(..7)).expect_err("it panics");
        assert!(
            reported.starts_with("panicked at ") && reported.contains("bytes.rs:"),
            "{reported}"
        );
        assert!(reported.contains("out of bounds: 7"), "{reported}");
        assert_eq!(guard(|| 7), Ok(7));
    }

    #[test]
    fn a_panic_of_the_simulation_is_not_caught() {
        assert!(panic::catch_unwind(|| guard(|| -> u8 { panic!("ours") })).is_err());
    }
}
