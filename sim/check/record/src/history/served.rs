//! The calls that applications have made to programs which serve etcd's API, such as proxies.
//!
//! These calls are kept separate from the cluster's while they are collected and checked, because a
//! forwarded write would otherwise count twice. In a finished record they are ordinary operations,
//! which follow those of the cluster.

use super::{ClientId, History, Operation};
use crate::OpId;

impl History {
    /// Moves the calls in `between_apps` to the end of the operations. No operation may be added
    /// afterwards, or [`History::with_served_apart`] could not find those calls again.
    pub fn append_served(&mut self) {
        let Some(served) = self.between_apps.take() else { return };
        let first_caller =
            self.operations.iter().map(|operation| operation.client.0 + 1).max().unwrap_or(0);
        self.first_caller = Some(ClientId(first_caller));
        self.append_calls(*served, first_caller);
    }

    /// Appends the operations and watch messages of `served`. The operations are numbered on from
    /// the present ones, and `client_offset` is added to their client IDs.
    fn append_calls(&mut self, served: History, client_offset: u32) {
        let first_served = self.next_op().0;
        for call in served.operations {
            let client = ClientId(client_offset + call.client.0);
            self.operations.push(Operation { id: OpId(first_served + call.id.0), client, ..call });
        }
        for mut watched in served.watched {
            watched.op.0 += first_served;
            self.watched.push(watched);
        }
        self.watched.sort_by_key(|watched| watched.at);
    }

    /// Moves all operations to `between_apps`. This is for runs in which an application has served
    /// all requests instead of the members.
    ///
    /// The moved operations come first and keep their numbers. Their client IDs are raised by the
    /// number of applications, because the lower IDs stand for the applications there. The calls
    /// that were in `between_apps` already follow them, and keep their client IDs.
    ///
    /// # Panics
    ///
    /// If [`History::append_served`] has already moved calls.
    pub fn set_all_apart(&mut self) {
        assert!(self.first_caller.is_none(), "the calls between applications are still apart");
        for operation in &mut self.operations {
            operation.client.0 += self.apps.len() as u32;
        }
        if let Some(served) = self.between_apps.take() {
            self.append_calls(*served, 0);
        }
        let operations = std::mem::take(&mut self.operations);
        let watched = std::mem::take(&mut self.watched);
        self.between_apps = Some(Box::new(History { operations, watched, ..History::default() }));
    }

    /// The history as it was before [`History::append_served`]; `None` if that has moved nothing.
    ///
    /// # Panics
    ///
    /// If an operation of the cluster's clients was added after the appended calls.
    pub fn with_served_apart(&self) -> Option<History> {
        let first_caller = self.first_caller?;
        let mut cluster = History { first_caller: None, ..self.clone() };
        // Every appended caller has a higher ID than the cluster's clients, and follows them.
        let is_served = |operation: &Operation| operation.client >= first_caller;
        assert!(self.operations.is_sorted_by_key(is_served), "the appended calls come last");
        let first_served = self.operations.partition_point(|call| !is_served(call)) as u32;
        let mut served = History {
            operations: cluster.operations.split_off(first_served as usize),
            watched: cluster
                .watched
                .extract_if(.., |watched| watched.op.0 >= first_served)
                .collect(),
            ..History::default()
        };
        for call in &mut served.operations {
            call.id.0 -= first_served;
            call.client.0 -= first_caller.0;
        }
        for watched in &mut served.watched {
            watched.op.0 -= first_served;
        }
        cluster.between_apps = Some(Box::new(served));
        Some(cluster)
    }
}
