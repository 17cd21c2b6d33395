//! Reads the stack dump that a Go program prints at SIGQUIT.

use std::collections::BTreeMap;

use detsim_record::Goroutines;

/// A function and its `file:line`.
type Frame = (String, String);

/// Groups a host's goroutines by state and stack. The likeliest causes of a hang come first: waits
/// for locks and system calls, then other waits in etcd's code. Go's own goroutines are left out.
pub fn parse(host: &str, dump: &str) -> Vec<Goroutines> {
    let mut counts: BTreeMap<(String, Vec<Frame>), u64> = BTreeMap::new();
    for stack in dump.split("\ngoroutine ").skip(1).filter_map(goroutine) {
        *counts.entry(stack).or_default() += 1;
    }
    let group = |((state, frames), count): ((String, Vec<Frame>), u64)| {
        let (function, line) = frames.iter().find(|it| is_etcds(it)).unwrap_or(&frames[0]);
        let place = [function, line].map(|it| it.rsplit('/').next().unwrap_or(it)).join(" ");
        Goroutines { host: host.to_owned(), count, state, frames, place }
    };
    let mut groups: Vec<Goroutines> = counts.into_iter().map(group).collect();
    groups.sort_by_key(|group| {
        let is_held =
            ["Mutex", "semacquire", "syscall", "runn"].iter().any(|how| group.state.contains(how));
        let is_central = ["etcdserver.", "mvcc.", "lease."]
            .iter()
            .any(|package| group.place.starts_with(package));
        (!group.frames.iter().any(is_etcds), !is_held, !is_central)
    });
    groups
}

fn is_etcds((function, _): &Frame) -> bool {
    function.starts_with("go.etcd.io/")
}

/// The state and the frames of a paragraph that begins like `7 [select, 2 minutes]:`.
fn goroutine(paragraph: &str) -> Option<(String, Vec<Frame>)> {
    let lines: Vec<&str> =
        paragraph.lines().take_while(|it| !it.starts_with("created by ")).collect();
    let state = lines.first()?.split(['[', ']', ',']).nth(1)?;
    let frame = |pair: &[&str]| {
        let function = pair[0].rsplit_once('(')?.0;
        let line = pair[1].strip_prefix('\t')?.split(" +0x").next()?.split(" fp=").next()?;
        (!function.starts_with("runtime.")).then(|| (function.to_owned(), line.to_owned()))
    };
    let frames: Vec<Frame> = lines[1..].windows(2).filter_map(frame).collect();
    (!frames.is_empty()).then(|| (state.to_owned(), frames))
}
