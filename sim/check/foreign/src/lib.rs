//! The histories of other tools, such as Jepsen, Porcupine and etcd's robustness tests.
//!
//! [`import`] reads them. A history that has etcd's revisions goes to the checkers of
//! `detsim-judge`. A history that has only values is checked against the registers, lists and sets
//! of [`objects`].

pub mod import;
pub mod objects;
