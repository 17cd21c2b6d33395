//! Reads the stacks that a Go program prints when it crashes, or at SIGQUIT.

use std::collections::BTreeMap;

use detsim_record::{Goroutines, Stack};

/// A function and its `file:line`.
type Frame = (String, String);

/// Groups a host's goroutines by state and stack. The likeliest causes of a hang come first: those
/// in etcd's code, among them those that run, or wait for a lock or a system call, and then those
/// in etcd's core packages. Frames of Go's runtime are left out, and so are goroutines that have no
/// others.
pub fn parse(host: &str, dump: &str) -> Vec<Goroutines> {
    let mut counts: BTreeMap<(String, Vec<Frame>), u64> = BTreeMap::new();
    // Go names the panic or the signal before the first goroutine, and that part is skipped.
    for stack in dump.split("\ngoroutine ").skip(1).filter_map(goroutine) {
        *counts.entry(stack).or_default() += 1;
    }
    let group = |((state, frames), count): ((String, Vec<Frame>), u64)| {
        // The place is the innermost frame in etcd, or else the innermost of all, without
        // directories: `mvcc.(*store).Compact kvstore.go:212`. No group is without frames.
        let (function, line) = frames.iter().find(|frame| is_in_etcd(frame)).unwrap_or(&frames[0]);
        let place = [function, line].map(|path| path.rsplit('/').next().unwrap_or(path)).join(" ");
        Goroutines { host: host.to_owned(), count, state, frames, place }
    };
    let mut groups: Vec<Goroutines> = counts.into_iter().map(group).collect();
    groups.sort_by_key(rank);
    groups
}

/// A sort key that is lowest for the likeliest causes of a hang. Earlier criteria weigh more.
fn rank(group: &Goroutines) -> [bool; 3] {
    // Idle goroutines wait in states such as `select` and `chan receive`. `Mutex` is a part of
    // several states, such as `sync.Mutex.Lock` and `sync.RWMutex.RLock`.
    let busy_states = ["Mutex", "semacquire", "syscall", "running", "runnable"];
    let is_busy = busy_states.iter().any(|state| group.state.contains(state));
    let is_in_core =
        ["etcdserver.", "mvcc.", "lease."].iter().any(|package| group.place.starts_with(package));
    [!group.frames.iter().any(is_in_etcd), !is_busy, !is_in_core]
}

/// Returns the function names of each distinct stack in a process's output. Frames that only
/// recover from a panic in order to log it, as etcd's scheduler does, are left out.
pub fn stacks(output: &str) -> Vec<Stack> {
    let functions = |group: Goroutines| {
        // The innermost frame is the first, so the deferred functions precede `panic`.
        let start = group
            .frames
            .iter()
            .rposition(|(function, _)| function == "panic")
            .map_or(0, |at| at + 1);
        group.frames.into_iter().skip(start).map(|(function, _)| function).collect()
    };
    parse("", output).into_iter().map(functions).collect()
}

fn is_in_etcd((function, _): &Frame) -> bool {
    function.starts_with("go.etcd.io/")
}

/// The state and the frames of a paragraph that begins like `7 [select, 2 minutes]:`.
fn goroutine(paragraph: &str) -> Option<(String, Vec<Frame>)> {
    let lines: Vec<&str> =
        paragraph.lines().take_while(|line| !line.starts_with("created by ")).collect();
    let state = lines.first()?.split(['[', ']', ',']).nth(1)?;
    // A frame has two lines: the call, and then its place in the source after a tab.
    let frame = |pair: &[&str]| {
        let function = pair[0].rsplit_once('(')?.0;
        // The place may be followed by an offset in the function, and by register values.
        let line = pair[1].strip_prefix('\t')?.split(" +0x").next()?.split(" fp=").next()?;
        (!function.starts_with("runtime.")).then(|| (function.to_owned(), line.to_owned()))
    };
    let frames: Vec<Frame> = lines[1..].windows(2).filter_map(frame).collect();
    (!frames.is_empty()).then(|| (state.to_owned(), frames))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_stack_of_a_panic_is_read_among_the_lines_of_other_threads() {
        let output = "{\"level\":\"info\"}\npanic: boom\n\ngoroutine 7 [running]:\n\
                      main.log()\n\tmain.go:9\npanic({0x1, 0x2})\n\truntime/panic.go:8\n\
                      go.etcd.io/bbolt.(*DB).page(...)\n\tgo.etcd.io/bbolt@v1.4.4/db.go:1\n\
                      {\"level\":\"warn\",\"msg\":\"slow (1s)\"}\n\
                      main.serve({0x10, 0x20})\n\tmain.go:2 +0x1d\n\
                      created by main.main in goroutine 1\n\tmain.go:3 +0x2e\n";
        assert_eq!(super::stacks(output), [["go.etcd.io/bbolt.(*DB).page", "main.serve"]]);
    }
}
