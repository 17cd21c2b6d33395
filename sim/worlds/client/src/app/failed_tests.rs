//! Finds the tests that failed in the output of pytest or of a binary from `go test -c`.

/// The first failed test with its message, and the names of the others.
pub fn summary(lines: &[&str]) -> Option<String> {
    let Failed { names, message } = of_go(lines).or_else(|| of_pytest(lines))?;
    let (first, others) = names.split_first()?;
    let mut text = format!("{first} failed");
    if let Some(message) = message {
        text += &format!(": {}", message.trim());
    }
    if !others.is_empty() {
        text += &format!(" (also failed: {})", others.join(", "));
    }
    Some(text)
}

/// The tests that failed, of which there is at least one.
struct Failed<'a> {
    names: Vec<&'a str>,
    /// The message of the first.
    message: Option<String>,
}

fn of_go<'a>(lines: &[&'a str]) -> Option<Failed<'a>> {
    let failed = |line: &'a str| line.trim_start().strip_prefix("--- FAIL: ")?.split(' ').next();
    let all = Vec::from_iter(lines.iter().filter_map(|line| failed(line)));
    // A test fails whenever one of its subtests does, so only the subtests are listed.
    let is_parent = |name: &str| {
        all.iter().any(|other| other.strip_prefix(name).is_some_and(|rest| rest.starts_with('/')))
    };
    let names = Vec::from_iter(all.iter().copied().filter(|name| !is_parent(name)));
    let first = *names.first()?;
    // A test's log follows its result line or, with `-test.v`, a line that names the test. Errors
    // look like any other log entry but usually come last, so the last entry is used.
    let mut is_in_first_log = false;
    let mut message = None::<String>;
    for line in lines {
        let words = Vec::from_iter(line.split_whitespace());
        match words[..] {
            ["---" | "===", _, name, ..] => is_in_first_log = name == first,
            ["panic:", ..] if is_in_first_log => {
                message = Some(words.join(" "));
                break;
            }
            _ if !is_in_first_log || !line.starts_with("    ") => {}
            [place, ..] if place.contains(".go:") && place.ends_with(':') => {
                message = Some(words.join(" "))
            }
            // Any other indented line continues the entry.
            _ => {
                if let Some(message) = &mut message {
                    *message += &format!(" {}", words.join(" "));
                }
            }
        }
    }
    Some(Failed { names, message })
}

fn of_pytest<'a>(lines: &[&'a str]) -> Option<Failed<'a>> {
    let (details, summary) = lines
        .split_at(lines.iter().rposition(|line| line.contains("= short test summary info ="))?);
    let failed = |line: &&'a str| {
        let entry = line.strip_prefix("FAILED ").or_else(|| line.strip_prefix("ERROR "))?;
        Some(entry.split_once(" - ").unwrap_or((entry, "")))
    };
    let (names, messages): (Vec<_>, Vec<_>) = summary.iter().filter_map(failed).unzip();
    // pytest's summary truncates each message to the terminal's width, so look for the full one.
    // If the summary has no message at all, the first error of the details matches.
    let truncated = messages.first()?.trim_end_matches("...");
    let mut errors = details.iter().filter_map(|line| Some(line.strip_prefix("E  ")?.trim_start()));
    let message = errors.find(|error| error.starts_with(truncated)).unwrap_or(messages[0]);
    Some(Failed { names, message: (!message.is_empty()).then(|| message.to_owned()) })
}

#[cfg(test)]
mod tests {
    /// The fixtures are real output of Go 1.26 and pytest 9.2.
    #[test]
    fn the_first_failed_test_is_named_with_its_whole_message() {
        let of = |name: &str| {
            let path = format!("../../../tests/fixtures/test-output/{name}.txt");
            super::summary(&Vec::from_iter(std::fs::read_to_string(path).unwrap().lines())).unwrap()
        };
        let go = "TestB/two_words failed: t_test.go:4: got 1 want 2 (also failed: TestC)";
        assert_eq!([of("go"), of("go-verbose")], [go; 2]);
        let pytest = "test_t.py::test_a failed: AssertionError: a message that is too long for the \
                      summary at the end of the output (also failed: test_t.py::test_b)";
        assert_eq!(of("pytest"), pytest);
        assert_eq!(super::summary(&["FAILED to connect"]), None);
    }
}
