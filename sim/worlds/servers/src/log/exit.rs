//! Finds in a member's log why its process exited.

use serde_json::Value;

/// Why the process exited. The result is empty if the log is. Otherwise it is the first of these
/// that the log has:
///
/// 1. the `error`, `panic` or message of the first fatal line;
/// 2. the message of a panic;
/// 3. the `error` or message of the last error line;
/// 4. the `error` of the last warning that has one;
/// 5. the line before a usage text;
/// 6. the last line.
pub fn exit_reason(log: &str) -> String {
    let lines: Vec<&str> = log.lines().filter(|line| !line.trim().is_empty()).collect();
    let parsed: Vec<Value> =
        lines.iter().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let at_level = |levels: &'static [&str]| {
        parsed.iter().filter(move |line| levels.iter().any(|level| line["level"] == *level))
    };
    let first_field = |line: &Value, names: &[&str]| {
        names.iter().find_map(|name| line[name].as_str()).map(str::to_owned)
    };
    // etcd's job scheduler recovers from a panic, and logs it in a fatal line of its own.
    at_level(&["fatal", "panic"])
        .find_map(|line| first_field(line, &["error", "panic", "msg"]))
        .or_else(|| panic_message(&lines))
        .or_else(|| {
            at_level(&["error"]).rev().find_map(|line| first_field(line, &["error", "msg"]))
        })
        .or_else(|| at_level(&["warn"]).rev().find_map(|line| first_field(line, &["error"])))
        .or_else(|| {
            lines.windows(2).find(|pair| pair[1] == "Usage:").map(|pair| pair[0].to_owned())
        })
        .or_else(|| lines.last().map(|line| (*line).to_owned()))
        .unwrap_or_default()
}

/// The message of a panic of Go or Rust, or of a fatal error of the Go runtime.
pub fn panic_message(lines: &[&str]) -> Option<String> {
    let last_after = |prefix| lines.iter().rev().find_map(|line| line.strip_prefix(prefix));
    // Go reports an unrecoverable error as "fatal error". For an invalid memory access, that
    // message is only "fault", so prefer the line with the address.
    let fault = lines.iter().copied().find(|line| line.starts_with("unexpected fault address"));
    let of_rust =
        lines.windows(2).find(|pair| pair[0].contains(" panicked at ")).map(|pair| pair[1]);
    let message = last_after("panic: ").or(of_rust).or(fault).or(last_after("fatal error: "))?;
    // A message of the Go runtime does not say where it occurred, so add the package.
    if message.starts_with("runtime error: ")
        && let Some(package) = panicking_package(lines)
    {
        return Some(format!("{message}, in {package}"));
    }
    Some(message.to_owned())
}

/// The Go package of the innermost function in the stack trace of the last panic: `bbolt`.
fn panicking_package<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let panic = lines.iter().rposition(|line| line.starts_with("panic: "))?;
    let trace = lines[panic..].iter().skip_while(|line| !line.starts_with("goroutine ")).skip(1);
    // Skip the lines of file names, and the log lines that other threads write in between.
    let functions = trace.filter(|line| line.ends_with(')') && !line.starts_with(['{', '\t']));
    let names = functions.filter_map(|call| call.rsplit_once('(')?.0.rsplit('/').next());
    names.filter_map(|name| Some(name.split_once('.')?.0)).find(|package| *package != "runtime")
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOIN: &str = concat!(
        "{\"level\":\"warn\",\"msg\":\"failed to get cluster response\",\"error\":\"refused\"}\n",
        "{\"level\":\"error\",\"msg\":\"bootstrap failed\",\"error\":\"cannot fetch\"}\n",
        "{\"level\":\"fatal\",\"msg\":\"discovery failed\",\"error\":\"no \\\"peer\\\" urls\"}\n",
    );

    #[test]
    fn the_error_of_the_fatal_line_is_the_reason() {
        assert_eq!(exit_reason(JOIN), "no \"peer\" urls");
    }

    #[test]
    fn a_fatal_line_without_error_gives_its_message() {
        assert_eq!(
            exit_reason("{\"level\":\"panic\",\"msg\":\"tocommit(8)\"}\npanic: x\n"),
            "tocommit(8)"
        );
    }

    #[test]
    fn a_panic_in_a_job_has_its_own_reason() {
        let job = r#"{"level":"panic","msg":"execute job failed","panic":"failed to save"}"#;
        assert_eq!(exit_reason(job), "failed to save");
        let cause = r#"{"level":"panic","msg":"failed to save","error":"read-only file system"}"#;
        assert_eq!(exit_reason(&format!("{cause}\n{job}")), "read-only file system");
    }

    #[test]
    fn a_panic_that_no_logger_saw_is_the_reason() {
        assert_eq!(exit_reason("panic: nil map\n\ngoroutine 1 [running]:\n"), "nil map");
    }

    #[test]
    fn a_runtime_error_names_the_package_in_which_it_occurred() {
        let log = "panic: runtime error: index out of range\n\ngoroutine 7 [running]:\n\
                   panic({0x10, 0x20})\n\truntime/panic.go:1\n\
                   go.etcd.io/bbolt.(*DB).page(...)\n\tgo.etcd.io/bbolt@v1.4.4/db.go:1\n\
                   main.main()\n";
        assert_eq!(exit_reason(log), "runtime error: index out of range, in bbolt");
    }

    #[test]
    fn a_fatal_error_of_the_runtime_is_the_reason() {
        assert_eq!(exit_reason("fatal error: out of memory\n\nmain.go:1\n"), "out of memory");
        let log = "unexpected fault address 0x10\nfatal error: fault\n\nmain.go:1\n";
        assert_eq!(exit_reason(log), "unexpected fault address 0x10");
    }

    #[test]
    fn a_process_that_logged_nothing_fatal_gives_its_last_error() {
        let log = "{\"level\":\"warn\",\"msg\":\"server error\",\"error\":\"removed\"}\n\
                   {\"level\":\"warn\",\"msg\":\"data-dir must be removed\"}\n";
        assert_eq!(exit_reason(log), "removed");
        assert_eq!(
            exit_reason("flag provided but not defined: -x\nUsage:\n\n  etcd [flags]\n"),
            "flag provided but not defined: -x"
        );
        assert_eq!(exit_reason(""), "");
    }
}
