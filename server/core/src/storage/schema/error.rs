//! Errors for malformed database rows, and the decoders of the values that several buckets hold.

use bytes::Bytes;
use thiserror::Error;

use crate::mvcc::RestoreError;
use crate::version::Version;

/// A row that cannot be read. The key is shown as text where it is text, else in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("bucket {bucket}, key {}: {problem}", shown(.key))]
pub struct SchemaError {
    /// The bucket.
    pub bucket: &'static str,
    /// The row's key.
    pub key: Bytes,
    /// What is wrong.
    pub problem: Problem,
}

/// The ways in which a row can be invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Problem {
    /// A number or revision has the wrong length.
    #[error("{found} bytes instead of {expected}")]
    Length {
        /// The expected length in bytes.
        expected: usize,
        /// The actual length in bytes.
        found: usize,
    },
    /// Seventeen bytes that are not a revision, or one that is too high to be loaded.
    #[error("not a revision")]
    Revision,
    /// A key that is not a member's ID in hexadecimal.
    #[error("not a member id")]
    MemberId,
    /// The member ID in the JSON value differs from the key.
    #[error("holds member {0:x}")]
    OtherMember(u64),
    /// A text value cannot be parsed.
    #[error("{0}")]
    Text(String),
    /// The bytes do not decode as the named protobuf message.
    #[error("not a message of type {0}")]
    Message(&'static str),
    /// A key-value pair is inconsistent with the preceding history.
    #[error(transparent)]
    History(#[from] RestoreError),
}

impl SchemaError {
    pub(crate) fn new(bucket: &'static str, key: &[u8], problem: Problem) -> SchemaError {
        SchemaError { bucket, key: Bytes::copy_from_slice(key), problem }
    }
}

fn shown(key: &[u8]) -> String {
    if !key.is_empty() && key.iter().all(u8::is_ascii_graphic) {
        return String::from_utf8_lossy(key).into_owned();
    }
    let digits: Vec<String> = key.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("0x{}", digits.concat())
}

/// Decodes an eight-byte big-endian number.
pub(super) fn decode_number(
    bucket: &'static str,
    key: &[u8],
    value: &[u8],
) -> Result<u64, SchemaError> {
    let bytes = value.try_into().map_err(|_| {
        SchemaError::new(bucket, key, Problem::Length { expected: 8, found: value.len() })
    })?;
    Ok(u64::from_be_bytes(bytes))
}

/// Parses a version string.
pub(super) fn decode_version(
    bucket: &'static str,
    key: &str,
    value: &[u8],
) -> Result<Version, SchemaError> {
    Version::parse(&String::from_utf8_lossy(value))
        .map_err(|error| SchemaError::new(bucket, key.as_bytes(), Problem::Text(error.to_string())))
}
