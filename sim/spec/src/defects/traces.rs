//! The messages and stacks by which the known crashes of etcd, and its stops that hang, are
//! recognized. They say where a defect shows, and deliberately not what triggers it.

const NIL: &str = "nil pointer dereference";

/// Each row has a defect's name, a part of its message, and parts of the names of functions that
/// one goroutine has on its stack. The first is the innermost function of etcd and its libraries.
/// A stop that hangs has no message.
pub(super) const TRACES: &[(&str, &str, &[&str])] = &[
    ("snapshot-assertion", "isn't equal to snapshot index", &["verify", "verifySnapshotIndex"]),
    ("request-crash", NIL, &["/bbolt", "/backend.", "/v3rpc."]),
    ("request-crash", NIL, &["/bbolt", "/backend.", "net/http."]),
    ("compactor-crash", NIL, &["processInternalRaftRequestOnce", "v3compactor.(*Periodic)"]),
    ("campaign-crash", "error scanning unapplied", &["Panicf", "hasUnappliedConfChanges"]),
    ("stop-hangs", "", &["(*EtcdServer).Compact", "_KV_Compact_Handler"]),
];
