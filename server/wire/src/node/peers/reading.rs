//! Reading from peer connections. The role of a connection decides what its bytes mean.

use std::error::Error;

use bytes::BytesMut;
use detcd::driver::peers::{Attempt, Dialed};
use detcd::id::MemberId;
use detcd::member::io::Input;
use detcd::report::LogLine;

use super::{EOF, NodeAction, PeerConnections, PeerContext, Purpose, Role, UNREADABLE};
use crate::h1::{self, Message, Reader};
use crate::peer::{self, StreamReader};

impl PeerConnections {
    /// Processes bytes received on a connection.
    pub(in crate::node) fn receive(
        &mut self,
        context: &mut PeerContext<'_>,
        number: u32,
        input: &mut BytesMut,
    ) {
        if let Err(error) = self.process_input(context, number, input) {
            let error = error.to_string();
            let line = LogLine::warn(UNREADABLE).with("error", &error);
            context.actions.push(NodeAction::LogLine(line));
            self.lost(context, number, &error);
        }
    }

    /// Consumes input according to the connection's role. An error means malformed traffic.
    fn process_input(
        &mut self,
        context: &mut PeerContext<'_>,
        number: u32,
        input: &mut BytesMut,
    ) -> Result<(), Box<dyn Error>> {
        loop {
            let wants_read = self.wants_read(number);
            let Some(connection) = self.connections.get_mut(&number) else { return Ok(()) };
            connection.is_stalling = false;
            match &mut connection.role {
                Role::Server { .. } if !wants_read => return Ok(()),
                Role::Server { .. } => {
                    if !self.read_peer_request(context, number, input)? {
                        return Ok(());
                    }
                }
                // The peer has nothing to send in these states; discard any input.
                Role::Writer { .. } | Role::Idle { .. } | Role::Closing => {
                    input.clear();
                    return Ok(());
                }
                Role::Reader { .. } => return self.read_stream(context, number, input),
                Role::Client { purpose, reader, head, body, .. } => {
                    if head.is_none() {
                        *head = reader.head(input)?;
                    }
                    let Some(known) = head else { return Ok(()) };
                    // A dial that is answered with 200 becomes a raft stream.
                    if known.status() == 200
                        && let Purpose::Dial(attempt) = *purpose
                    {
                        self.start_reading(context, number, attempt);
                        continue;
                    }
                    let is_whole = reader.body(input, body)?;
                    if body.len() > peer::BODY_MAX {
                        return Err(h1::Malformed::TooLarge.into());
                    }
                    if is_whole
                        && let Some(Role::Client { purpose, head: Some(head), body, .. }) =
                            self.release(context, number)
                    {
                        let message = Message { head, body: body.freeze() };
                        self.request_ended(context, purpose, Ok(&message));
                    }
                    return Ok(());
                }
            }
        }
    }

    /// Passes the complete messages of a peer's raft stream to the member.
    fn read_stream(
        &mut self,
        context: &mut PeerContext<'_>,
        number: u32,
        input: &mut BytesMut,
    ) -> Result<(), Box<dyn Error>> {
        let role = self.connections.get_mut(&number).map(|connection| &mut connection.role);
        let Some(Role::Reader { from, reader, frames, body, last_read, .. }) = role else {
            unreachable!("only a stream is read as one")
        };
        let before = body.len();
        let is_over = reader.body(input, body)?;
        if body.len() > before {
            *last_read = context.now.monotonic;
            self.counts.received(*from, body.len() - before);
        }
        while let Some(message) = frames.next(body)? {
            context.inputs.push(Input::Raft { from: *from, message });
        }
        if is_over {
            self.lost(context, number, EOF);
        }
        Ok(())
    }

    /// Turns a successful dial into a stream reader.
    fn start_reading(&mut self, context: &mut PeerContext<'_>, number: u32, attempt: Attempt) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let Role::Client { reader, .. } = &mut connection.role else { return };
        // A member that has stopped since it dialed has no identity, and reads no messages.
        let to = (context.peer_header)(None).map_or(MemberId(0), |header| header.from);
        connection.role = Role::Reader {
            from: attempt.peer,
            reader: std::mem::replace(reader, Reader::of_responses()),
            frames: StreamReader::new(attempt.stream, attempt.peer, to),
            established: context.now.monotonic,
            body: BytesMut::new(),
            last_read: context.now.monotonic,
        };
        self.change(context, |peers, out| peers.dialed(attempt, Dialed::Up(number), out));
    }
}
