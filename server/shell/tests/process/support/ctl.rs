//! Runs `etcdctl` and captures its output. The arguments may be followed by:
//!
//! ```text
//! txn | input ;put a 1;;;         standard input, with `;` for a newline
//! watch a | head 3                the first lines of a command that does not exit
//! make-mirror SELF | until get b  runs until the second command has output, and returns that
//! ```
//!
//! `SELF` stands for the endpoints.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::member::{TIMEOUT, lines_of};

/// The exit status and output of a command.
pub fn printed(ctl: &Path, endpoints: &str, line: &str) -> String {
    let line = &line.replace("SELF", endpoints);
    let (line, probe) = line.split_once(" | until ").unwrap_or((line, ""));
    let (line, input) = line.split_once(" | input ").unwrap_or((line, ""));
    let (arguments, head) = line.split_once(" | head ").unwrap_or((line, ""));
    let mut child = Command::new(ctl)
        .arg(format!("--endpoints={endpoints}"))
        .args(arguments.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("etcdctl runs");
    let input = input.replace(';', "\n");
    child.stdin.take().expect("it is piped").write_all(input.as_bytes()).expect("it reads");
    let mut first = String::new();
    if let Ok(count) = head.parse::<usize>() {
        let lines = lines_of(&mut child);
        first.extend((0..count).map(|_| lines.recv_timeout(TIMEOUT).expect(line) + "\n"));
        child.kill().expect("it was started here");
    }
    if !probe.is_empty() {
        let began = Instant::now();
        // The first line is the exit status.
        while first.lines().count() < 2 && began.elapsed() < TIMEOUT {
            std::thread::sleep(Duration::from_millis(50));
            first = printed(ctl, endpoints, probe);
        }
        child.kill().expect("it was started here");
        assert!(first.lines().count() >= 2, "{line} has no effect");
    }
    let output = child.wait_with_output().expect("it was started here");
    let printed = [output.stdout, output.stderr].concat();
    format!("{}\n{first}{}", output.status, String::from_utf8_lossy(&printed))
}
