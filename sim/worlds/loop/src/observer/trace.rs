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
    trace.record(time, |it| hash_input(input, it), || format!("{member} < {}", input_line(input)));
}

/// Traces an output of the member with this index.
pub fn output(trace: &mut Trace, time: Time, member: MemberIndex, output: &Output) {
    let line = || format!("{member} > {}", output_line(output));
    trace.record(time, |it| hash_output(output, it), line);
}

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

fn hash_input(input: &Input, h: &mut TraceHasher) {
    std::mem::discriminant(input).hash(h);
    match input {
        Input::Request { id, request, options } => (id, request, options).hash(h),
        Input::Cancel(id) => id.hash(h),
        Input::StreamOpen { id, kind, options, window_bytes } => {
            (id, kind, options, window_bytes).hash(h);
        }
        Input::StreamMessage { id, message } => (id, message).hash(h),
        Input::StreamWindow { id, bytes } => (id, bytes).hash(h),
        Input::StreamClose(id) => id.hash(h),
        // The message was hashed in full as the sender's output.
        Input::Raft { from, message } => {
            (from, message.kind() as i32, message.to(), message.term()).hash(h);
            (message.index(), message.commit(), message.is_reject()).hash(h);
        }
        Input::PeerDial { id, header } => (id, header).hash(h),
        Input::DialRefused { peer, refusal } => (peer, refusal).hash(h),
        Input::PeerActive(peer) | Input::PeerUnreachable(peer) | Input::MessageLost(peer) => {
            peer.hash(h);
        }
        Input::SnapshotStatus { peer, delivered } => (peer, delivered).hash(h),
        Input::PeerCall { id, call } => (id, call).hash(h),
        Input::PeerCallDone { id, result } => (id, result).hash(h),
        Input::Resolved(resolution) => resolution.hash(h),
        Input::LogDurable(durable) => durable.number().hash(h),
        Input::DatabaseDurable(receipt) => receipt.hash(h),
        Input::SnapshotDone(mark) => mark.hash(h),
        Input::DatabaseTaskDone { id, answer } => (id, answer).hash(h),
        Input::SnapshotPinned { pin, mark } => (pin, mark).hash(h),
        Input::SnapshotRead { pin, chunk } => (pin, chunk).hash(h),
        Input::SnapshotArrived { from, message, .. } => (from, message).hash(h),
        Input::WorkDone(done) => (done.id, &done.result).hash(h),
        Input::Deadline | Input::Shutdown => {}
    }
}

fn hash_output(output: &Output, h: &mut TraceHasher) {
    std::mem::discriminant(output).hash(h);
    match output {
        Output::Reply { id, result } => (id, result).hash(h),
        Output::StreamItem { id, item, bytes } => (id, item, bytes).hash(h),
        Output::StreamEnd { id, result } => (id, result).hash(h),
        Output::Send { to, message } => (to, message).hash(h),
        Output::Log(staged) => hash_log_write(staged, h),
        Output::Database(write) => write.hash(h),
        Output::DatabaseTask { id, task } => (id, task).hash(h),
        Output::Snapshot(task) => hash_snapshot_task(task, h),
        Output::Peers(change) => change.hash(h),
        Output::DialAnswer { id, result } => (id, result).hash(h),
        Output::PeerCall { id, url, call, timeout } => (id, url, call, timeout).hash(h),
        Output::PeerAnswer { id, result } => (id, result).hash(h),
        Output::Work(work) => (work.id, &work.job).hash(h),
        Output::Resolve(host) => host.hash(h),
        Output::LogLine(line) => line.hash(h),
        Output::Broadcast(broadcast) => broadcast.hash(h),
        Output::Ready => {}
        Output::Stop(stop) => stop.hash(h),
        Output::Note(Note::Applied { entry, revision, digest }) => {
            (entry.index, entry.term, revision, digest).hash(h);
        }
        Output::Note(note) => note.hash(h),
    }
}

/// Payloads are left to the disk, which hashes every byte that reaches it.
fn hash_log_write(staged: &Staged, h: &mut TraceHasher) {
    staged.number().hash(h);
    match staged.write() {
        LogWrite::Save { entries, hard_state, sync } => {
            (entries.len(), hard_state, sync).hash(h);
            for entry in entries {
                (entry.kind, entry.term, entry.index, entry.data.len()).hash(h);
            }
        }
        write => write.hash(h),
    }
}

fn hash_snapshot_task(task: &SnapshotTask, h: &mut TraceHasher) {
    std::mem::discriminant(task).hash(h);
    match task {
        SnapshotTask::Save { mark, .. } => mark.hash(h),
        SnapshotTask::Pin(pin) | SnapshotTask::Read(pin) | SnapshotTask::Unpin(pin) => pin.hash(h),
        SnapshotTask::Send { to, message, pin } => (to, message, pin).hash(h),
        SnapshotTask::Purge => {}
    }
}
