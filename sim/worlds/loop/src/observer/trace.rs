//! Adds all inputs and outputs of a member to the trace.

use std::hash::Hash;

use detcd::member::io::{Input, Note, Output};
use detcd::storage::database::SnapshotTask;
use detcd::storage::log::{LogWrite, Staged};
use detsim_kernel::Time;
use detsim_kernel::trace::{Trace, TraceHasher};
use detsim_record::MemberIndex;

/// Traces an input of the member with this index.
pub fn input(trace: &mut Trace, time: Time, member: MemberIndex, input: &Input) {
    trace.record(
        time,
        |hasher| hash_input(input, hasher),
        || format!("{member} < {}", input_line(input)),
    );
}

/// Traces an output of the member with this index.
pub fn output(trace: &mut Trace, time: Time, member: MemberIndex, output: &Output) {
    let line = || format!("{member} > {}", output_line(output));
    trace.record(time, |hasher| hash_output(output, hasher), line);
}

/// An input as a line of the trace. Of background work, only the ID and the result are shown.
fn input_line(input: &Input) -> String {
    match input {
        Input::WorkDone(done) => format!("WorkDone({:?}, {:?})", done.id, done.result),
        other => format!("{other:?}"),
    }
}

fn output_line(output: &Output) -> String {
    match output {
        Output::Work(work) => format!("Work({:?}, {:?})", work.id, work.job),
        other => format!("{other:?}"),
    }
}

fn hash_input(input: &Input, hasher: &mut TraceHasher) {
    std::mem::discriminant(input).hash(hasher);
    match input {
        Input::Request { id, request, options } => (id, request, options).hash(hasher),
        Input::Cancel(id) => id.hash(hasher),
        Input::StreamOpen { id, kind, options, window_bytes } => {
            (id, kind, options, window_bytes).hash(hasher);
        }
        Input::StreamMessage { id, message } => (id, message).hash(hasher),
        Input::StreamWindow { id, bytes } => (id, bytes).hash(hasher),
        Input::StreamClose(id) => id.hash(hasher),
        // The message was hashed in full as the sender's output.
        Input::Raft { from, message } => {
            (from, message.kind() as i32, message.to(), message.term()).hash(hasher);
            (message.index(), message.commit(), message.is_reject()).hash(hasher);
        }
        Input::PeerDial { id, header } => (id, header).hash(hasher),
        Input::DialRefused { peer, refusal } => (peer, refusal).hash(hasher),
        Input::PeerActive(peer) | Input::PeerUnreachable(peer) | Input::MessageLost(peer) => {
            peer.hash(hasher);
        }
        Input::SnapshotStatus { peer, delivered } => (peer, delivered).hash(hasher),
        Input::PeerCall { id, call } => (id, call).hash(hasher),
        Input::PeerCallDone { id, result } => (id, result).hash(hasher),
        Input::Resolved(resolution) => resolution.hash(hasher),
        Input::LogDurable(durable) => durable.number().hash(hasher),
        Input::DatabaseDurable(receipt) => receipt.hash(hasher),
        Input::SnapshotDone(mark) => mark.hash(hasher),
        Input::DatabaseTaskDone { id, answer } => (id, answer).hash(hasher),
        Input::SnapshotPinned { pin, mark } => (pin, mark).hash(hasher),
        Input::SnapshotRead { pin, chunk } => (pin, chunk).hash(hasher),
        Input::SnapshotArrived { from, message, .. } => (from, message).hash(hasher),
        Input::WorkDone(done) => (done.id, &done.result).hash(hasher),
        Input::Deadline | Input::Shutdown => {}
    }
}

fn hash_output(output: &Output, hasher: &mut TraceHasher) {
    std::mem::discriminant(output).hash(hasher);
    match output {
        Output::Reply { id, result } => (id, result).hash(hasher),
        Output::StreamItem { id, item, bytes } => (id, item, bytes).hash(hasher),
        Output::StreamEnd { id, result } => (id, result).hash(hasher),
        Output::Send { to, message } => (to, message).hash(hasher),
        Output::Log(staged) => hash_log_write(staged, hasher),
        Output::Database(write) => write.hash(hasher),
        Output::DatabaseTask { id, task } => (id, task).hash(hasher),
        Output::Snapshot(task) => hash_snapshot_task(task, hasher),
        Output::Peers(change) => change.hash(hasher),
        Output::DialAnswer { id, result } => (id, result).hash(hasher),
        Output::PeerCall { id, url, call, timeout } => (id, url, call, timeout).hash(hasher),
        Output::PeerAnswer { id, result } => (id, result).hash(hasher),
        Output::Work(work) => (work.id, &work.job).hash(hasher),
        Output::Resolve(host) => host.hash(hasher),
        Output::LogLine(line) => line.hash(hasher),
        Output::Broadcast(broadcast) => broadcast.hash(hasher),
        Output::Ready => {}
        Output::Stop(stop) => stop.hash(hasher),
        Output::Note(Note::Applied { entry, revision, digest }) => {
            (entry.index, entry.term, revision, digest).hash(hasher);
        }
        Output::Note(note) => note.hash(hasher),
    }
}

/// Hashes a log write without its payloads, because the disk hashes every byte that reaches it.
fn hash_log_write(staged: &Staged, hasher: &mut TraceHasher) {
    staged.number().hash(hasher);
    match staged.write() {
        LogWrite::Save { entries, hard_state, sync } => {
            (entries.len(), hard_state, sync).hash(hasher);
            for entry in entries {
                (entry.kind, entry.term, entry.index, entry.data.len()).hash(hasher);
            }
        }
        write => write.hash(hasher),
    }
}

fn hash_snapshot_task(task: &SnapshotTask, hasher: &mut TraceHasher) {
    std::mem::discriminant(task).hash(hasher);
    match task {
        SnapshotTask::Save { mark, .. } => mark.hash(hasher),
        SnapshotTask::Pin(pin) | SnapshotTask::Read(pin) | SnapshotTask::Unpin(pin) => {
            pin.hash(hasher)
        }
        SnapshotTask::Send { to, message, pin } => (to, message, pin).hash(hasher),
        SnapshotTask::Purge => {}
    }
}
