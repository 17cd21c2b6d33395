//! What the tests share: members as processes, clients, and network namespaces.

pub(super) mod ctl;
pub(super) mod grpc;
pub(super) mod member;
pub(super) mod namespace;
