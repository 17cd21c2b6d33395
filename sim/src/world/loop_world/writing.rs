//! Connects members to their disks: starts their jobs on the device, and delivers the completions
//! one by one.

use detcd::driver::disk::{DiskEvent, Incoming};
use detcd::id::{CallId, MemberId};
use detcd::member::io::Input;
use detcd::message::RaftMessage;
use detcd::storage::backend::Piece;
use detcd::storage::database::{PinId, SnapshotTask};
use detsim_reports::record::{DiskTransition, Time};

use super::LoopWorld;
use super::device::StartedJob;
use super::host::{Inbound, Stage};
use super::packet::{CarriedDatabase, ProcessRef};
use super::panic;
use super::sending::SnapshotPost;
use crate::fault::{End, Side};

impl LoopWorld {
    /// Starts all disk jobs that can run.
    pub(super) fn write_disk(&mut self, place: usize) {
        let leaves = self.departure_time(End::Member(place));
        while let Some(lane) = self.hosts[place].device.free_lane() {
            let host = &mut self.hosts[place];
            let Some(at) = host.process_ref(place) else { return };
            let device = &mut host.device;
            let StartedJob { what, lines, transition } =
                match panic::guard(|| device.begin(lane, leaves)) {
                    Ok(Ok(begun)) => begun,
                    Ok(Err(failure)) => return self.disk_failed(place, &failure),
                    Err(panic) => return self.panicked(place, panic),
                };
            for line in lines {
                self.hosts[place].log(self.now, line);
            }
            if let Some((name, operations)) = transition {
                let at = Time(self.now);
                self.observer.transition(DiskTransition { at, member: place, name, operations });
            }
            if what != "log" {
                self.trace.fact(self.now, (what, place));
            }
            self.watch_disk(place, at);
            self.disk_busy(place, at);
        }
    }

    /// Handles completed disk jobs: starts a booting member, or delivers the results.
    pub(super) fn disk_done(&mut self, at: ProcessRef) {
        if !self.runs(at) {
            return;
        }
        if !self.hosts[at.place].device.finish(self.now, &mut self.done) {
            return;
        }
        if matches!(self.process(at.place).stage, Stage::Booting(_)) {
            return self.booted(at);
        }
        let mut done = std::mem::take(&mut self.done);
        let last = done.iter().rev().find_map(|event| match event {
            DiskEvent::Deliver(Input::LogDurable(durable)) => Some(durable.number()),
            _ => None,
        });
        if let Some(last) = last.filter(|_| self.options.observe) {
            self.observer.ledger.durable(at.place, last);
        }
        for event in done.drain(..) {
            if self.runs(at) {
                self.on_disk_event(at, event);
            }
        }
        self.done = done;
        self.write_disk(at.place);
        self.end_when_idle(at.place);
    }

    fn on_disk_event(&mut self, at: ProcessRef, event: DiskEvent) {
        match event {
            event if self.peer_links_carry_bytes() && !matches!(event, DiskEvent::Deliver(_)) => {
                self.peer_disk_event(at, event);
            }
            DiskEvent::Deliver(input) => {
                if let Input::DatabaseDurable(receipt) = &input
                    && self.options.observe
                {
                    let consistent = receipt.consistent_index();
                    self.observer.ledger.database_durable(at.place, consistent);
                }
                self.step(at.place, input);
            }
            DiskEvent::Send { to, message, database } => {
                let post = SnapshotPost { to, message, database };
                self.process(at.place).leaving.insert(database.pin, post);
                self.hosts[at.place].device.queue().read_for_peer(database.pin);
            }
            DiskEvent::Piece(pin, piece) => self.piece_read(at.place, pin, piece),
            // All chunks are already queued.
            DiskEvent::Taken(_) => {}
            DiskEvent::Answer { id, from, is_saved } => {
                self.snapshot_received(at, id, from, is_saved);
            }
            DiskEvent::LogLine(line) => self.hosts[at.place].log(self.now, line),
        }
    }

    /// Handles a member's snapshot task.
    pub(super) fn snapshot(&mut self, place: usize, task: SnapshotTask) {
        if let SnapshotTask::Unpin(pin) = &task {
            self.abort_snapshot(place, *pin);
            if let Some(at) =
                self.hosts[place].process_ref(place).filter(|_| self.peer_links_carry_bytes())
            {
                self.with_peers(at, |peers, around| peers.abort_snapshot(around, *pin));
            }
        }
        self.hosts[place].device.snapshot(task);
    }

    /// Handles a chunk read for an outgoing snapshot; `None` if the database is gone.
    fn piece_read(&mut self, place: usize, pin: PinId, piece: Option<Piece>) {
        let process = self.process(place);
        let Some(piece) = piece else {
            if let Some(post) = process.leaving.remove(&pin) {
                self.step(place, Input::SnapshotStatus { peer: post.to, delivered: false });
            }
            return;
        };
        let is_last = piece.is_last;
        process.read.entry(pin).or_default().push(piece);
        if !is_last {
            self.hosts[place].device.queue().read_for_peer(pin);
        } else if let Some(post) = process.leaving.remove(&pin) {
            self.send_snapshot_past_trap(place, post);
        }
    }

    /// Sends a snapshot, unless the process is to be killed before it.
    fn send_snapshot_past_trap(&mut self, place: usize, post: SnapshotPost) {
        let fired = self.count_message(place, &post.message);
        if fired == Some(Side::Before) {
            return self.fire_trap(place);
        }
        self.send_snapshot(place, post, fired == Some(Side::After));
    }

    /// Writes the database of a snapshot from an accepted peer to disk.
    pub(super) fn receive_snapshot(
        &mut self,
        place: usize,
        (sender, number): (ProcessRef, u64),
        from: MemberId,
        message: RaftMessage,
        database: CarriedDatabase,
    ) {
        let id = self.inbound_id(place);
        self.process(place).inbound.insert(id, Inbound::Snapshot { sender, number });
        let queue = self.hosts[place].device.queue();
        let line = queue.receive(Incoming { id, from, message });
        database.pieces.into_iter().for_each(|piece| queue.receive_piece(id, piece));
        self.hosts[place].log(self.now, line);
        self.write_disk(place);
    }

    /// Responds to a snapshot's sender, unless the snapshot crashed the member.
    fn snapshot_received(&mut self, at: ProcessRef, id: CallId, from: MemberId, is_saved: bool) {
        let inbound = self.process(at.place).inbound.remove(&id);
        let Some(Inbound::Snapshot { sender, number }) = inbound else { return };
        if is_saved {
            self.peers(at, |peers, out| peers.reached(from, out));
        }
        self.answer_post(at.place, sender, number, if is_saved { Ok(()) } else { Err(None) });
    }
}
