//! Leads from a failure to its cause: carries it to another machine, and looks inside its members.

pub mod bundle;
pub mod inside;
