//! Serves the client connections that carry unencoded frames, as `detcd_wire` serves gRPC. A
//! request or stream is identified by the ID of the operation that began it.

use std::collections::{BTreeMap, BTreeSet};

use detcd::api::{CallError, Code};
use detcd::config::CompatVersion;
use detcd::driver::node::Node;
use detcd::id::{RequestId, StreamId};
use detcd::member::io::{Input, Output};
use detsim_client::convert::Shape;
use detsim_client::{ClientFrame, ServerFrame};
use detsim_hosts::{Frame, Kernel};
use detsim_kernel::net::SocketId;
use detsim_record::OpId;

use super::super::Shared;

/// A request or stream that the member has not ended yet.
#[derive(Clone, Copy, Debug)]
struct OpenCall {
    socket: SocketId,
    is_stream: bool,
}

impl OpenCall {
    /// The input that tells the member that the client has given up this call.
    fn cancel(self, op: OpId) -> Input {
        let id = u64::from(op.0);
        if self.is_stream { Input::StreamClose(StreamId(id)) } else { Input::Cancel(RequestId(id)) }
    }
}

/// The connections, each of which carries one call at a time.
#[derive(Debug, Default)]
pub(super) struct TypedClients {
    sockets: BTreeSet<SocketId>,
    calls: BTreeMap<OpId, OpenCall>,
    /// The member is shutting down, so each connection is closed when its call is over.
    is_draining: bool,
    /// The version of etcd whose status codes the member sends.
    compat: CompatVersion,
}

fn send(kernel: &mut Kernel, socket: SocketId, frame: ServerFrame) {
    let bytes = frame.size_bytes();
    kernel.send(socket, Frame::Server(frame), bytes);
}

impl TypedClients {
    pub fn new(compat: CompatVersion) -> TypedClients {
        TypedClients { compat, ..TypedClients::default() }
    }

    pub fn connection_count(&self) -> usize {
        self.sockets.len()
    }

    pub fn has(&self, socket: SocketId) -> bool {
        self.sockets.contains(&socket)
    }

    /// Takes over a connection from the backlog, and tells its client that the member serves.
    pub fn accept(&mut self, kernel: &mut Kernel, socket: SocketId) {
        self.sockets.insert(socket);
        send(kernel, socket, ServerFrame::Ready);
    }

    /// Turns a client's frame into inputs.
    pub fn receive(
        &mut self,
        world: &mut Shared,
        socket: SocketId,
        frame: ClientFrame,
        node: &mut Node,
    ) {
        let stream = |op: OpId| StreamId(op.0.into());
        match frame {
            ClientFrame::Begin(_, Shape::Page(_), ..) => unreachable!("pages need `wire=bytes`"),
            ClientFrame::Begin(op, Shape::Unary(request), options, _) => {
                self.calls.insert(op, OpenCall { socket, is_stream: false });
                node.submit(Input::Request { id: RequestId(op.0.into()), request, options });
            }
            ClientFrame::Begin(op, Shape::Stream(kind, message), options, _) => {
                self.calls.insert(op, OpenCall { socket, is_stream: true });
                let id = stream(op);
                node.submit(Input::StreamOpen {
                    id,
                    kind,
                    options,
                    window_bytes: world.options.client_window_bytes,
                });
                node.submit(Input::StreamMessage { id, message });
            }
            ClientFrame::Message(op, message) if self.calls.contains_key(&op) => {
                node.submit(Input::StreamMessage { id: stream(op), message });
            }
            ClientFrame::Window(op, bytes) if self.calls.contains_key(&op) => {
                node.submit(Input::StreamWindow { id: stream(op), bytes });
            }
            ClientFrame::Cancel(op) => {
                if let Some(call) = self.calls.remove(&op) {
                    node.submit(call.cancel(op));
                    self.close_if_draining(&mut world.testbed.kernel, socket);
                }
            }
            // The member has ended the stream meanwhile.
            ClientFrame::Message(..) | ClientFrame::Window(..) => {}
        }
    }

    /// Sends an output that is addressed to clients, unless they have left.
    pub fn send(&mut self, kernel: &mut Kernel, output: Output) {
        // `receive` made these IDs from operation IDs, so they fit.
        let op_of = |id: u64| OpId(id as u32);
        let code =
            |error: Option<&CallError>| error.map_or(Code::Ok, |error| error.code_for(self.compat));
        let (op, frame) = match output {
            Output::Broadcast(all) => {
                for item in all.into_items() {
                    self.send(kernel, item);
                }
                return;
            }
            Output::StreamItem { id, item, bytes } => {
                if let Some(call) = self.calls.get(&op_of(id.0)) {
                    send(kernel, call.socket, ServerFrame::Item(op_of(id.0), item, bytes));
                }
                return;
            }
            Output::Reply { id, result } => {
                let code = code((*result).as_ref().err());
                (op_of(id.0), ServerFrame::Reply(op_of(id.0), result, code))
            }
            Output::StreamEnd { id, result } => {
                let code = code(result.as_ref().err());
                (op_of(id.0), ServerFrame::End(op_of(id.0), result, code))
            }
            other => unreachable!("{other:?} is not for clients"),
        };
        if let Some(call) = self.calls.remove(&op) {
            send(kernel, call.socket, frame);
            self.close_if_draining(kernel, call.socket);
        }
    }

    /// Cancels the call of a connection that the client has closed.
    pub fn closed(&mut self, kernel: &mut Kernel, socket: SocketId, node: &mut Node) {
        for (op, call) in self.calls.extract_if(.., |_, call| call.socket == socket) {
            node.submit(call.cancel(op));
        }
        self.sockets.remove(&socket);
        kernel.close(socket);
    }

    /// Closes idle connections, and the others after their calls.
    pub fn shut_down(&mut self, kernel: &mut Kernel) {
        if self.is_draining {
            return;
        }
        self.is_draining = true;
        for socket in self.sockets.clone() {
            send(kernel, socket, ServerFrame::GoAway);
            if self.calls.values().all(|call| call.socket != socket) {
                self.close_if_draining(kernel, socket);
            }
        }
    }

    /// Closes a connection that has no open call, if the member is shutting down.
    fn close_if_draining(&mut self, kernel: &mut Kernel, socket: SocketId) {
        if self.is_draining {
            self.sockets.remove(&socket);
            kernel.close(socket);
        }
    }
}
