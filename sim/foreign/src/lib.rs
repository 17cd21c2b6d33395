//! The histories of other tools, such as Jepsen, Porcupine and etcd's robustness tests.
//!
//! [`import`] reads them. One that has etcd's revisions becomes a history for the judge. One that
//! has only values is checked against the registers, lists and sets of [`objects`].

pub mod import;
pub mod objects;
