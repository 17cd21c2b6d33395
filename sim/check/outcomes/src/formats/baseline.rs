//! The stored form of a benchmark's figures, which a later benchmark can be compared with.

use detsim_measure::benchmark::Subject;
use serde::Deserialize;

/// The format name in the JSON export. `read_baseline` refuses files with any other name.
pub const FORMAT: &str = "detsim bench 1";

/// Reads the subjects from a file that `detsim bench --json` wrote.
///
/// # Errors
///
/// Fails if the text is not JSON in that format.
pub fn read_baseline(text: &str) -> Result<Vec<Subject>, String> {
    #[derive(Deserialize)]
    struct Stored {
        format: String,
        subjects: Vec<Subject>,
    }
    let wrong = |why: String| format!("the file was not written by `detsim bench --json`: {why}");
    let stored: Stored = serde_json::from_str(text).map_err(|error| wrong(error.to_string()))?;
    if stored.format != FORMAT {
        return Err(wrong(format!("its format is `{}`", stored.format)));
    }
    Ok(stored.subjects)
}
