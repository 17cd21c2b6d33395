//! The store, which is a command's output directory: how it is opened, and which files a run gets.

mod directory;
pub mod evidence;
pub mod files;
mod runs;

pub use self::directory::Store;
pub use self::runs::{Artifact, Files, Keep, read_record};
