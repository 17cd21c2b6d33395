//! Leads from a failure to its cause: carries it to another machine, looks inside its members, and
//! finds the release that has introduced or fixed it.

pub mod bisect;
pub mod bundle;
mod goroutines;
pub mod inside;
