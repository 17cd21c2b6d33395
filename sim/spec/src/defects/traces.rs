//! The messages and stacks by which etcd's known crashes and hanging stops are recognized. They say
//! where a bug shows, and deliberately not what triggers it.

const NIL: &str = "nil pointer dereference";

/// Each row has a bug's name, a part of its message, and parts of the names of functions on the
/// stack of one goroutine. The first function must be the innermost one that belongs to etcd or its
/// libraries. A stop that hangs has no message.
pub(super) const TRACES: &[(&str, &str, &[&str])] = &[
    ("snapshot-assertion", "isn't equal to snapshot index", &["verify", "verifySnapshotIndex"]),
    ("request-crash", NIL, &["/bbolt", "/backend.", "/v3rpc."]),
    ("request-crash", NIL, &["/bbolt", "/backend.", "net/http."]),
    ("compactor-crash", NIL, &["processInternalRaftRequestOnce", "v3compactor.(*Periodic)"]),
    ("campaign-crash", "error scanning unapplied", &["Panicf", "hasUnappliedConfChanges"]),
    ("stop-hangs", "", &["(*EtcdServer).Compact", "_KV_Compact_Handler"]),
];
