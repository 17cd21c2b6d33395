//! The open streams of clients, each with its kind and the user for whom it acts.

use std::collections::BTreeMap;

use crate::auth::{AuthStore, Caller};
use crate::id::StreamId;
use crate::member::io::{Credentials, StreamKind};

/// The name of the user for whom an open call acts; empty if it is anonymous. The call keeps its
/// owner after its token has expired.
#[derive(Clone, Debug, Default)]
pub struct Owner(pub String);

impl Owner {
    /// The owner as a caller who has just authenticated.
    pub fn caller(&self, auth: &AuthStore) -> Caller {
        if self.0.is_empty() || !auth.is_enabled() {
            return Caller::default();
        }
        Caller { user: self.0.clone(), revision: auth.revision() }
    }
}

/// The parameters with which a stream was opened.
#[derive(Debug)]
pub struct OpenStream {
    pub kind: StreamKind,
    pub require_leader: bool,
    pub credentials: Credentials,
    pub owner: Owner,
}

/// The open streams of clients, of all kinds.
#[derive(Debug, Default)]
pub struct Streams {
    pub open: BTreeMap<StreamId, OpenStream>,
}

impl Streams {
    /// The credentials that a stream was opened with.
    pub fn credentials(&self, id: StreamId) -> Option<&Credentials> {
        self.open.get(&id).map(|stream| &stream.credentials)
    }

    pub fn remove(&mut self, id: StreamId) {
        self.open.remove(&id);
    }

    pub fn drain(&mut self) -> impl Iterator<Item = StreamId> + use<> {
        std::mem::take(&mut self.open).into_keys()
    }

    /// The streams that were opened with `hasleader: true`.
    pub fn requiring_leader(&self) -> Vec<StreamId> {
        self.open.iter().filter(|(_, stream)| stream.require_leader).map(|(id, _)| *id).collect()
    }
}
