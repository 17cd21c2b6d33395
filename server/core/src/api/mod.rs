//! The client API, independent of its encoding: errors with etcd's texts and codes, and the checks
//! that a request must pass before it is proposed or served.

pub mod calls;
pub mod check;
pub mod error;
pub mod nesting;

pub use calls::{AuthRequest, AuthResponse, Request, Response};
pub use error::{ApiError, CallError, Code};
