//! The sizes that gRPC and HTTP connections have in common, in bytes.

/// Reading from a client pauses while more output than this is buffered for it.
pub(crate) const OUTPUT_MAX: usize = 1 << 20;

/// The size of the prefix of a gRPC message.
pub const PREFIX_BYTES: usize = 5;
