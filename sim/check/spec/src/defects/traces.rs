//! The messages and stacks by which etcd's known crashes and hanging stops are recognized. They say
//! where a bug shows, and deliberately not what triggers it.

use detsim_record::Stack;

/// How a known bug shows when a process crashes or hangs.
pub(super) struct Trace {
    /// The bug's name.
    pub defect: &'static str,
    /// A part of the crash's message. It is empty for a stop that hangs.
    pub message: &'static str,
    /// Parts of the names of functions on the stack of one goroutine. The first function must be
    /// the innermost one that belongs to etcd or its libraries.
    pub functions: &'static [&'static str],
}

impl Trace {
    /// Whether a goroutine's stack has this trace's functions.
    pub fn fits(&self, stack: &Stack) -> bool {
        // The frames further in belong to Go's runtime, or to libraries from outside etcd.
        let innermost = stack.iter().find(|function| function.starts_with("go.etcd.io/"));
        innermost.is_some_and(|function| function.contains(self.functions[0]))
            && self.functions.iter().all(|name| stack.iter().any(|frame| frame.contains(name)))
    }
}

const NIL: &str = "nil pointer dereference";

/// A bug has several traces if it shows in several places.
pub(super) const TRACES: &[Trace] = &[
    Trace {
        defect: "snapshot-assertion",
        message: "isn't equal to snapshot index",
        functions: &["verify", "verifySnapshotIndex"],
    },
    Trace { defect: "request-crash", message: NIL, functions: &["/bbolt", "/backend.", "/v3rpc."] },
    Trace {
        defect: "request-crash",
        message: NIL,
        functions: &["/bbolt", "/backend.", "net/http."],
    },
    Trace {
        defect: "compactor-crash",
        message: NIL,
        functions: &["processInternalRaftRequestOnce", "v3compactor.(*Periodic)"],
    },
    Trace {
        defect: "campaign-crash",
        message: "error scanning unapplied",
        functions: &["Panicf", "hasUnappliedConfChanges"],
    },
    Trace {
        defect: "stop-hangs",
        message: "",
        functions: &["(*EtcdServer).Compact", "_KV_Compact_Handler"],
    },
    Trace {
        defect: "tracing-stop",
        message: "",
        functions: &["(*tracingExporter).Close", "(*batchSpanProcessor).Shutdown"],
    },
];
