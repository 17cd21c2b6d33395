//! The limits of a script. Each is far above real use, and refuses a slip such as an extra zero
//! before it can exhaust the machine. `docs/limits.md` lists them. Options have the same limits,
//! because they become statements.

use std::time::Duration;

use crate::error::SyntaxError;
use crate::value::{Value, digits, duration, show_duration};

/// The members and applications of a scenario.
pub const HOSTS_MAX: usize = 64;
/// The clients of one kind in a workload.
pub const CLIENTS_MAX: u64 = 100_000;
/// Requests per second.
pub const RATE_MAX: u64 = 1_000_000;
/// The bytes of a key or a value.
pub const VALUE_BYTES_MAX: u64 = 64 << 20;
/// Any other count of a workload or a nemesis, such as that of its keys.
pub const COUNT_MAX: u64 = 1_000_000;
/// The requests in one transaction of a workload.
pub const OPERATIONS_MAX: u64 = 10_000;
/// How deeply transactions, loops and random choices may be nested.
pub const DEPTH_MAX: usize = 100;
/// How often a line may be executed. A plan has a line for each time.
pub const ROUNDS_MAX: u64 = 10_000;
/// The lines of a script, with each loop unrolled.
pub const LINES_MAX: u64 = 1_000_000;
/// The bytes of a line.
pub const LINE_BYTES_MAX: usize = 16 << 20;
/// The simulated time that all `run`, `wait` and `warm-up` statements let pass.
pub const TIME_MAX: Duration = Duration::from_secs(400 * 24 * 3_600);

/// Fails if the value of a workload's, a nemesis' or an option's parameter is past its limit.
///
/// # Errors
///
/// With a message that names the limit.
pub fn check_setting(name: &str, value: &Value) -> Result<(), String> {
    const CLIENTS: [&str; 8] = [
        "clients",
        "writers",
        "watchers",
        "informers",
        "observers",
        "candidates",
        "compactors",
        "connections",
    ];
    let (given, limit, show): (u64, u64, fn(u64) -> Value) = match *value {
        Value::Count(count) if CLIENTS.contains(&name) => (count, CLIENTS_MAX, Value::Count),
        Value::Count(count) if name == "ops" => (count, OPERATIONS_MAX, Value::Count),
        // A salt is a seed, and counts nothing.
        Value::Count(count) if name != "salt" => (count, COUNT_MAX, Value::Count),
        Value::Rate(rate) => (rate, RATE_MAX, Value::Rate),
        Value::Ramp(from, to) => (from.max(to), RATE_MAX, Value::Rate),
        Value::Size(bytes) if ["size", "key-size", "value", "large"].contains(&name) => {
            (bytes, VALUE_BYTES_MAX, Value::Size)
        }
        _ => return Ok(()),
    };
    if given > limit {
        return Err(format!("`{name}={value}` is past the limit of {}", show(limit)));
    }
    Ok(())
}

/// Refuses a text that is too long or too deeply nested to be parsed or run. It looks only at
/// words, so that it is quick.
pub(crate) fn check_shape(file: &str, text: &str) -> Result<(), Vec<SyntaxError>> {
    // For each open `repeat`, how often a line in it is executed.
    let mut rounds: Vec<u64> = Vec::new();
    let mut lines: u64 = 0;
    let mut time = Duration::ZERO;
    for (number, line) in (1..).zip(text.lines()) {
        let times = rounds.last().copied().unwrap_or(1);
        lines = lines.saturating_add(times);
        let mut words = line.split_whitespace();
        match (words.next(), words.next()) {
            (Some("repeat"), count) => {
                // The parser refuses a loop with too many rounds, with a better message.
                let all = count.and_then(digits).map(|count| count.saturating_mul(times));
                rounds.push(all.filter(|all| *all <= ROUNDS_MAX).unwrap_or(times));
            }
            (Some("end"), _) => _ = rounds.pop(),
            (Some("run" | "wait" | "warm-up"), Some(given)) => {
                time += duration(given).unwrap_or_default() * times as u32;
            }
            _ => {}
        }
        let what = if line.len() > LINE_BYTES_MAX {
            format!("this line is past the limit of {}", Value::Size(LINE_BYTES_MAX as u64))
        } else if rounds.len().max(depth_of(line)) > DEPTH_MAX {
            format!("this is past the limit of {DEPTH_MAX} levels of nesting")
        } else if lines > LINES_MAX {
            format!("with its loops unrolled, the script is past the limit of {LINES_MAX} lines")
        } else if time > TIME_MAX {
            format!("the script's time is past the limit of {}", show_duration(TIME_MAX))
        } else {
            continue;
        };
        return Err(vec![SyntaxError::invalid(file, number, 1, what)]);
    }
    Ok(())
}

/// How deeply the transactions or the random choices of a line are nested.
fn depth_of(line: &str) -> usize {
    let (mut depth, mut deepest) = (0_usize, 0);
    let mut is_quoted = false;
    let mut letters = line.bytes();
    while let Some(letter) = letters.next() {
        match letter {
            b'"' => is_quoted = !is_quoted,
            b'\\' if is_quoted => _ = letters.next(),
            b'(' | b'{' if !is_quoted => depth += 1,
            b')' | b'}' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}
