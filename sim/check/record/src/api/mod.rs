//! etcd's API as a history records it: calls and their replies.

// Fields and variants without a comment mean what their namesakes in etcd's `rpc.proto` mean.
#![allow(missing_docs)]

mod auth;
mod call;
mod concurrency;
mod constructors;
mod maintenance;
mod metrics;
mod parts;
mod span;

pub use self::auth::*;
pub use self::call::*;
pub use self::concurrency::*;
pub use self::maintenance::*;
pub use self::metrics::*;
pub use self::parts::Part;
pub use self::span::Span;
