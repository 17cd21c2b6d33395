//! `--log-rotation-config-json`: the size limit of a log file, and the retention of rotated files.
//! Source: contract-cluster.md, section 1.2.

use serde_json::Value;

const MEGABYTE: u64 = 1 << 20;

/// The size limit if `maxsize` is 0 or missing, as in etcd's lumberjack library.
const DEFAULT_MEGABYTES: u64 = 100;

/// Why the flag cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RotationError {
    /// The text is not JSON.
    #[error("improperly formatted log rotation config: {0}")]
    Syntax(String),
    /// A value has the wrong type. The fields are the key and the expected type.
    #[error("invalid log rotation config: {0} is not {1}")]
    Type(String, &'static str),
}

/// When a log file is rotated, and how long rotated files are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The maximum size of a log file.
    pub bytes_max: u64,
    /// The maximum age of a rotated file; 0 for no limit.
    pub days_max: u64,
    /// The maximum number of rotated files; 0 for no limit.
    pub files_max: u64,
    /// Whether timestamps in file names use local time.
    pub is_local: bool,
    /// Whether rotated files are compressed.
    pub is_compressed: bool,
}

impl Rotation {
    /// Parses the flag. As in Go, keys are case-insensitive and unknown keys are ignored. A
    /// missing key, a null and a negative number count as zero or false.
    ///
    /// # Errors
    ///
    /// If the text is not a JSON object, or a known key has a value of the wrong type.
    pub fn parse(json: &str) -> Result<Rotation, RotationError> {
        let invalid = |what: &str, kind| RotationError::Type(what.to_owned(), kind);
        let value: Value =
            serde_json::from_str(json).map_err(|error| RotationError::Syntax(error.to_string()))?;
        let fields = value.as_object().ok_or_else(|| invalid(json, "an object"))?;
        let field = |sought: &str| {
            let mut found = fields.iter().filter(|(name, _)| name.eq_ignore_ascii_case(sought));
            found.next_back().map(|(_, value)| value).filter(|value| !value.is_null())
        };
        let number = |name| match field(name) {
            None => Ok(0),
            Some(value) => match value.as_i64() {
                Some(number) => Ok(number.max(0).unsigned_abs()),
                None => Err(invalid(name, "a whole number")),
            },
        };
        let boolean = |name| match field(name) {
            None => Ok(false),
            Some(value) => value.as_bool().ok_or_else(|| invalid(name, "true or false")),
        };
        let megabytes = match number("maxsize")? {
            0 => DEFAULT_MEGABYTES,
            megabytes => megabytes,
        };
        Ok(Rotation {
            bytes_max: megabytes.saturating_mul(MEGABYTE),
            days_max: number("maxage")?,
            files_max: number("maxbackups")?,
            is_local: boolean("localtime")?,
            is_compressed: boolean("compress")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_size_is_limited_by_default() {
        let usual = Rotation {
            bytes_max: 100 * MEGABYTE,
            days_max: 0,
            files_max: 0,
            is_local: false,
            is_compressed: false,
        };
        assert_eq!(Rotation::parse("{}"), Ok(usual));
        let json =
            r#"{"MaxSize":3,"maxage":4,"maxbackups":5,"localtime":true,"compress":true,"x":1}"#;
        let bytes_max = 3 * MEGABYTE;
        let all =
            Rotation { bytes_max, days_max: 4, files_max: 5, is_local: true, is_compressed: true };
        assert_eq!(Rotation::parse(json), Ok(all));
        for (json, error) in [
            ("[1]", "invalid log rotation config: [1] is not an object"),
            (r#"{"maxage":"x"}"#, "invalid log rotation config: maxage is not a whole number"),
            (r#"{"compress":1}"#, "invalid log rotation config: compress is not true or false"),
        ] {
            assert_eq!(Rotation::parse(json).unwrap_err().to_string(), error);
        }
        let error = Rotation::parse("junk").unwrap_err().to_string();
        assert!(error.starts_with("improperly formatted log rotation config: "), "{error}");
    }
}
