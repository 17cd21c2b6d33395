//! Writes and reads records as JSON.
//!
//! Use this instead of `serde_json`, whose generic code would be compiled again in each crate, and
//! for each kind of reader. That code is larger than all the rest of `detsim_record`. It has a
//! crate of its own so that the development profile can leave it unoptimized.

use detsim_record::{History, RunRecord, formats};

/// The JSON form of a record.
pub trait Json: Sized {
    /// The record as JSON.
    fn to_json(&self) -> String;
    /// Reads what `to_json` wrote, also in an earlier format. The error names line and column.
    fn from_json(text: &str) -> serde_json::Result<Self>;
}

impl Json for RunRecord {
    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a record is plain data with text for keys")
    }

    fn from_json(text: &str) -> serde_json::Result<RunRecord> {
        let mut record = serde_json::from_str(text)?;
        formats::upgrade_record(&mut record);
        Ok(record)
    }
}

/// Reads a history as it stands in a record. The error names line and column.
pub fn read_history(text: &str) -> serde_json::Result<History> {
    serde_json::from_str(text)
}
