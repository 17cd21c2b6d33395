//! Splits an application's output into log lines and claims, and limits how much it may write.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_record::kubernetes::ApiRequest;
use detsim_record::words::cut;
use detsim_record::{
    Assertion, AssertionKind, Claim, Holding, LogEvent, LogLevel, MemberLog, Time,
};
use detsim_world::AppEvent;

use super::LogTail;
use super::claims::{self, Flaw};

/// An application that writes more than this in a second fails. Discarded output does not count,
/// because an SDK may write a line each time that an assertion holds.
const BYTES_PER_SECOND_MAX: usize = 8 << 20;
/// The bytes that each write or line counts in addition to its content, so that many small writes
/// also reach the limit. About 100,000 short lines do.
const OVERHEAD_BYTES: usize = 64;
/// The log keeps this many characters of a line.
const LINE_CHARS_MAX: usize = 2_000;
/// An error quotes this many characters of a malformed line.
const QUOTED_CHARS_MAX: usize = 200;
/// A line that is still incomplete after this many bytes is broken there.
const LINE_BYTES_MAX: usize = 4 << 20;
/// The prefix of the log lines that detsim writes for claims.
const CLAIM_PREFIX: &str = "detsim: ";

/// Where a process writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Standard output.
    Out,
    /// Standard error.
    Error,
    /// The file that [`super::SDK_OUTPUT`] names. Only its claims are kept.
    Sdk,
}

/// The interval in which a process has written something, or has ended. A world of real processes
/// knows only that this happened since it last looked.
#[derive(Clone, Copy, Debug)]
pub struct When {
    /// The earliest possible time, which claims get.
    pub earliest: Time,
    /// The current time, which log lines get.
    pub now: Time,
}

/// The output of all processes of a host.
#[derive(Debug, Default)]
pub struct Output {
    log: LogTail<(LogLevel, String)>,
    /// The incomplete last line of each stream, indexed by [`Stream`].
    partial: [Vec<u8>; 3],
    /// When the second began in which `bytes_this_second` were written.
    second_began_at: Time,
    bytes_this_second: usize,
    has_misbehaved: bool,
    has_panicked: bool,
    /// The assertions that were reported, each with its condition. Repetitions are not reported
    /// again.
    asserted: BTreeSet<(AssertionKind, String, Option<bool>)>,
    /// The resources that the current process has acquired and not released.
    held: BTreeSet<Holding>,
}

impl Output {
    /// Notes that a new process starts.
    pub fn begin_process(&mut self) {
        self.log.begin_process();
    }

    /// Handles output, and returns the events that it contains. After the first misbehaviour, all
    /// further output is ignored.
    pub fn write(&mut self, stream: Stream, bytes: &[u8], when: When) -> Vec<AppEvent> {
        if when.now >= self.second_began_at.after(Duration::from_secs(1)) {
            self.second_began_at = when.now;
            self.bytes_this_second = 0;
        }
        let mut events = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.has_misbehaved {
                break;
            }
            let partial = &mut self.partial[stream as usize];
            partial.extend_from_slice(part);
            if part.ends_with(b"\n") || partial.len() > LINE_BYTES_MAX {
                // An overlong line counts as whole, so a claim that the limit cuts is an error.
                let is_whole = true;
                events.extend(self.end_line(stream, when, is_whole));
            } else if stream != Stream::Sdk {
                self.bytes_this_second += OVERHEAD_BYTES;
            }
            if self.bytes_this_second > BYTES_PER_SECOND_MAX {
                let limit = BYTES_PER_SECOND_MAX >> 20;
                let why = format!(
                    "writes too much output: more than {limit} MB or 100,000 lines in a second"
                );
                events.extend(self.report_misbehaviour(why));
            }
        }
        events
    }

    /// Handles the end of a process, which releases all its resources. An incomplete claim is an
    /// error only if the process `has_succeeded`.
    pub fn end_process(&mut self, when: When, has_succeeded: bool) -> Vec<AppEvent> {
        let streams = [Stream::Out, Stream::Error, Stream::Sdk].into_iter();
        let mut events: Vec<_> =
            streams.flat_map(|stream| self.end_line(stream, when, has_succeeded)).collect();
        let held = std::mem::take(&mut self.held).into_iter();
        events
            .extend(held.map(|holding| AppEvent::Claimed(when.earliest, Claim::Release(holding))));
        events
    }

    /// Reports misbehaviour, but only the first.
    fn report_misbehaviour(&mut self, why: String) -> Option<AppEvent> {
        let is_first = !self.has_misbehaved;
        self.has_misbehaved = true;
        is_first.then_some(AppEvent::Misbehaved(why))
    }

    /// Handles the buffered line of a stream. `is_whole` is false if a kill may have cut it off.
    fn end_line(&mut self, stream: Stream, when: When, is_whole: bool) -> Vec<AppEvent> {
        let bytes = std::mem::take(&mut self.partial[stream as usize]);
        let line = String::from_utf8_lossy(&bytes);
        let When { earliest, now } = when;
        let line = line.trim_end();
        if let Some(request) = ApiRequest::read(line) {
            // The audit log of Kubernetes' API server is not logged, and has no limit.
            return vec![AppEvent::Claimed(earliest, Claim::Request(request))];
        }
        let (claims, other) = claims::read(line);
        let mut events = Vec::new();
        // An empty line is not logged, but counts towards the limit.
        let is_text = stream != Stream::Sdk && (line.is_empty() || !other.trim().is_empty());
        if is_text && !line.is_empty() {
            self.log.write(now, (LogLevel::Info, cut(&other, LINE_CHARS_MAX)));
            if let Some(message) = panic_in(&other).filter(|_| !self.has_panicked) {
                self.has_panicked = true;
                events.push(AppEvent::Panicked(cut(message, QUOTED_CHARS_MAX)));
            }
        }
        for claim in claims {
            match claim {
                Ok(claim) => {
                    let Some((level, text)) = self.remember(&claim) else { continue };
                    self.log
                        .write(now, (level, cut(&format!("{CLAIM_PREFIX}{text}"), LINE_CHARS_MAX)));
                    events.push(AppEvent::Claimed(earliest, claim));
                }
                // A claim that a kill has truncated was never made.
                Err(Flaw::CutOff) if !is_whole => {}
                Err(flaw) => {
                    // The reason comes first, because reports shorten the message.
                    let why = format!(
                        "wrote a malformed assertion ({flaw}): `{}`",
                        cut(line, QUOTED_CHARS_MAX)
                    );
                    events.extend(self.report_misbehaviour(why));
                }
            }
        }
        if is_text || !events.is_empty() {
            self.bytes_this_second += bytes.len() + OVERHEAD_BYTES;
        }
        events
    }

    /// Remembers a claim, and returns its log line. Returns `None` if the claim is a repetition,
    /// or releases a resource that is not held.
    fn remember(&mut self, claim: &Claim) -> Option<(LogLevel, String)> {
        let describe = |verb, Holding { name, holder }: &Holding| {
            (LogLevel::Info, format!("{holder} {verb} \"{name}\"").trim_start().to_owned())
        };
        match claim {
            Claim::Request(_) => unreachable!("`claims::read` returns no requests"),
            Claim::Acquire(holding) => {
                let is_new = self.held.insert(holding.clone());
                is_new.then(|| describe("acquires", holding))
            }
            Claim::Release(holding) => {
                let was_held = self.held.remove(holding);
                was_held.then(|| describe("releases", holding))
            }
            Claim::Assertion(assertion) => {
                let Assertion { kind, message, holds, details, .. } = &**assertion;
                if !self.asserted.insert((*kind, message.clone(), *holds)) {
                    return None;
                }
                let (level, how) = match holds {
                    _ if assertion.is_violated() => (LogLevel::Error, "is violated"),
                    Some(true) => (LogLevel::Info, "holds"),
                    Some(false) => (LogLevel::Debug, "does not hold yet"),
                    None => (LogLevel::Debug, "is declared"),
                };
                Some((
                    level,
                    format!("{kind:?} \"{message}\" {how} {details}").trim_end().to_owned(),
                ))
            }
        }
    }

    /// Whether a line of the running process, or of the last one, has this text.
    pub fn contains(&self, text: &str) -> bool {
        self.log.of_last_process().any(|(_, line)| line.contains(text))
    }

    /// The reason that the last process gave for its exit: its failed tests, its panic or
    /// exception, or else its last line.
    pub fn last_words(&self) -> String {
        let lines = self.log.of_last_process().map(|(_, line)| line.as_str());
        let lines: Vec<&str> = lines.filter(|line| !line.starts_with(CLAIM_PREFIX)).collect();
        if let Some(tests) = super::failed_tests::summary(&lines) {
            return cut(&tests, LINE_CHARS_MAX);
        }
        fatal_error(&lines).or(lines.last().copied()).unwrap_or_default().to_owned()
    }

    /// The log for a run's record.
    pub fn into_record(self) -> MemberLog {
        self.log.into_record(|at, (level, message)| LogEvent { at, level, message, fields: vec![] })
    }
}

/// The part of a line that reports a panic, if it has one.
fn panic_in(line: &str) -> Option<&str> {
    // How Kubernetes' libraries, controller-runtime and `net/http` log a panic that they recover.
    const RECOVERED: [&str; 2] = ["Observed a panic", "http: panic serving"];
    let is_of_go = line.starts_with("panic: ") || line.starts_with("fatal error: ");
    let is_of_rust = line.starts_with("thread '") && line.contains(" panicked at ");
    let recovered = || RECOVERED.iter().find_map(|words| line.find(words)).map(|at| &line[at..]);
    (is_of_go || is_of_rust).then_some(line).or_else(recovered)
}

/// Finds the message of a panic or an uncaught exception in Go, Rust, Java or Node.js. These
/// runtimes print more lines after the message, whereas Python prints its exception last.
fn fatal_error<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let of_go =
        lines.iter().find(|line| line.starts_with("panic: ") || line.starts_with("fatal error: "));
    // Rust prints the message on the line after the location.
    let of_rust =
        lines.windows(2).find(|pair| pair[0].contains(" panicked at ")).map(|pair| &pair[1]);
    let of_java = lines.iter().find(|line| line.starts_with("Exception in thread \"main\""));
    // Node prints the error, its stack, its fields, and then its own version.
    let is_node = lines.last().is_some_and(|line| line.starts_with("Node.js v"));
    let of_node =
        lines.iter().rfind(|line| is_node && !line.starts_with(' ') && line.contains("Error"));
    // After a bad flag, Go prints the error and then a list of all flags.
    let is_usage = lines.last().is_some_and(|line| line.starts_with(' '));
    let of_flags = lines.windows(2).rfind(|pair| is_usage && pair[1].starts_with("Usage of "));
    of_go.or(of_rust).or(of_java).or(of_node).or(of_flags.map(|pair| &pair[0])).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: When = When { earliest: Time(1), now: Time(2) };

    fn written(text: &str) -> Vec<AppEvent> {
        let mut output = Output::default();
        let parts = text.as_bytes().chunks(7);
        let events: Vec<_> = parts.flat_map(|part| output.write(Stream::Out, part, NOW)).collect();
        [events, output.end_process(NOW, false)].concat()
    }

    #[test]
    fn the_last_words_are_the_error_and_not_its_stack() {
        for (error, rest) in [
            ("Exception in thread \"main\" java.io.IOException: no", "\tat A.main(A.java:3)\n"),
            ("Error: no", "    at newError (a.js:1:7) {\n  errno: -1\n}\n\nNode.js v20.20.2\n"),
            ("flag provided but not defined: -x", "Usage of a:\n  -y string\n    \tA path\n"),
        ] {
            let mut output = Output::default();
            output.write(Stream::Error, format!("working\n{error}\n{rest}").as_bytes(), NOW);
            assert_eq!(output.last_words(), error);
        }
    }

    #[test]
    fn the_first_panic_is_reported_even_if_it_is_recovered() {
        for (before, message) in [
            ("", "panic: assignment to entry in nil map"),
            ("", "fatal error: concurrent map writes"),
            ("", "thread 'tokio-runtime-worker' panicked at src/main.rs:3:5:"),
            ("{\"level\":\"error\",\"msg\":\"", "Observed a panic\",\"panic\":\"nil map\"}"),
            ("2027/01/05 ", "http: panic serving 10.0.0.1:4000: nil map"),
        ] {
            let text = format!("no panic: all is well\n{before}{message}\npanic: again\n");
            assert_eq!(written(&text), [AppEvent::Panicked(message.to_owned())]);
        }
    }

    #[test]
    fn a_process_releases_at_its_end_what_it_holds() {
        let holding = Holding { name: "x".to_owned(), holder: String::new() };
        let claims = [Claim::Acquire(holding.clone()), Claim::Release(holding)];
        let text = "hello\n{\"detsim_acquire\": {\"name\": \"x\"}}\n{\"detsim_acquire\": {\"na";
        assert_eq!(written(text), claims.map(|claim| AppEvent::Claimed(Time(1), claim)));
    }

    #[test]
    fn an_assertion_is_reported_once_for_each_condition() {
        let line = |condition| {
            let content =
                format!(r#""display_type":"Always","message":"m","condition":{condition}"#);
            format!("{{\"antithesis_assert\":{{{content}}}}}\n")
        };
        assert_eq!(written(&[true, true, false, false].map(line).concat()).len(), 2);
    }

    fn always(rest: &str) -> String {
        let content = format!(r#""display_type": "Always", "message": "m", "condition": {rest}"#);
        format!("{{\"antithesis_assert\": {{{content}}}}}")
    }

    /// Whether each assertion in a text is violated.
    fn violations(text: &str) -> Vec<bool> {
        let is_violated = |event| match event {
            AppEvent::Claimed(_, Claim::Assertion(assertion)) => assertion.is_violated(),
            other => panic!("{text}: {other:?}"),
        };
        written(text).into_iter().map(is_violated).collect()
    }

    #[test]
    fn a_violation_is_read_whatever_surrounds_it() {
        let bad = always("false");
        for text in [
            bad.clone(),
            format!("working on \"x...{bad} done\n"),
            format!("{}\n{bad}\n", bad.replace("Always", "Sometimes")),
            format!("{}{bad}\n", always("true")),
            format!("{bad}{}", &bad[..40]),
            bad.replacen('{', "{\"time\": 1, ", 1),
        ] {
            assert_eq!(violations(&text).last(), Some(&true), "{text}");
        }
    }

    #[test]
    fn a_location_without_a_line_is_the_file_name() {
        let events = written(&always(r#"true, "location": {"file": "/src/a.py"}"#));
        let [AppEvent::Claimed(_, Claim::Assertion(assertion))] = &events[..] else {
            panic!("{events:?}")
        };
        assert_eq!(assertion.location, "a.py");
    }

    #[test]
    fn a_process_that_succeeds_must_finish_its_claim() {
        let mut output = Output::default();
        output.write(Stream::Sdk, &always("false").as_bytes()[..40], NOW);
        assert!(matches!(output.end_process(NOW, true)[..], [AppEvent::Misbehaved(_)]));
    }

    #[test]
    fn conditions_and_details_may_be_any_value_of_python() {
        let deep = "[".repeat(200) + &"]".repeat(200);
        for value in ["[1]", "2", "NaN", "-Infinity", r#"{"k": "\udcff"}"#, r#""\"},""#, &deep] {
            assert_eq!(violations(&always(value)), [false], "{value}");
            assert_eq!(violations(&always(&format!("false, \"details\": {value}"))), [true]);
        }
        for value in ["null", "0", "-0.0", "\"\"", "[]", "{}"] {
            assert_eq!(violations(&always(value)), [true], "{value}");
        }
    }

    #[test]
    fn what_is_discarded_is_no_flood() {
        let guidance = format!("{{\"antithesis_guidance\":{{\"id\":\"{}\"}}}}", "m".repeat(300));
        let text = format!("{guidance}\n{}\n", always("true")).repeat(30_000) + &always("false");
        for stream in [Stream::Out, Stream::Sdk] {
            let events = Output::default().write(stream, format!("{text}\n").as_bytes(), NOW);
            assert!(matches!(events[..], [AppEvent::Claimed(..), AppEvent::Claimed(..)]));
        }
    }

    #[test]
    fn a_misspelt_claim_and_a_flood_are_errors() {
        for (text, error) in [
            ("{\"detsim_aquire\":{\"name\":\"x\"}}\n", "expected `detsim_acquire`"),
            ("{\"detsim_acquire\":{\"lock\":\"x\"}}\n", "unknown field `lock`"),
            (
                "{\"antithesis_assert\":{\"display_type\":\"Always\",\"message\":\"\"}}\n",
                "`condition`",
            ),
            (&always("False"), "neither true nor false"),
            (&always("\"false\""), "neither true nor false"),
            (&"y\n".repeat(200_000), "writes too much output"),
        ] {
            let events = written(text);
            assert!(
                matches!(&events[..], [AppEvent::Misbehaved(why)] if why.contains(error)),
                "{events:?}"
            );
        }
    }
}
