//! Knows the formats of stored files, and upgrades older files while they are read. No other code
//! knows a former name.
//!
//! * In format 1 (0.2.0), a plan has no end marker, and has `cut` in place of `partition`.
//! * Up to format 2 (0.3.0), a plan or a record may have former names of checkers and rules, and
//!   the option `database=`. A record keeps the calls between applications apart. Remarks, and
//!   what was not checked, are plain sentences. Every plan is lenient, and a word of it may begin
//!   with any quote but `"`.
//!
//! [`Build::FORMAT`] is the current format.

pub mod archive;
pub mod baseline;
mod deep;
mod features;
mod names;
mod notes;
mod record;
mod script;

use detsim_record::Build;

pub use self::names::failure_names;
pub use self::record::{Json, read_history};
pub use self::script::{END, INHERITED, RECORDER, StoredScript, build_in, caveat_comment};

/// The files of muted failures that are read unless the user names another. The current name comes
/// first.
pub const MUTED_FILES: [&str; 2] = ["detsim-muted.txt", "detsim-acknowledged.txt"];

/// The first format whose plans end with the line [`END`].
const FORMAT_WITH_END: u32 = 2;
/// The first format that has no former names.
const FORMAT_WITH_CURRENT_NAMES: u32 = 3;

/// Whether the files of this build may have former names of checkers and rules.
fn has_former_names(recorder: Option<&Build>) -> bool {
    recorder.is_some_and(|build| build.format < FORMAT_WITH_CURRENT_NAMES)
}

#[cfg(test)]
mod tests;
