//! Database errors. Messages match bbolt's where it has one. The others name the page.

use std::io;

use thiserror::Error;

use crate::storage::disk::go_error_text;

/// A failure of the database.
#[derive(Debug, Error)]
pub enum BoltError {
    /// A disk operation failed.
    #[error("{operation} {path}: {}", go_error_text(source))]
    Io {
        /// The system call's name.
        operation: &'static str,
        /// The file or directory.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// Another handle holds the file's lock.
    #[error("timeout")]
    Locked {
        /// The file.
        path: String,
    },
    /// Neither meta page has the magic number, or the meta values are impossible.
    #[error("invalid database")]
    Invalid {
        /// The file.
        path: String,
    },
    /// An unsupported format version.
    #[error("version mismatch")]
    Version {
        /// The file.
        path: String,
    },
    /// Neither meta page has a valid checksum.
    #[error("checksum error")]
    Checksum {
        /// The file.
        path: String,
    },
    /// One meta page is damaged, and the pages of the other do not have its checksum.
    #[error("{path}: a meta page is damaged, and the state of the other may have been overwritten")]
    Unverified {
        /// The file.
        path: String,
    },
    /// The pages do not have the checksum that their meta page records.
    #[error("{path}: {}", PageFault::Sum)]
    Changed {
        /// The file.
        path: String,
    },
    /// The file ends before its meta page's high water mark.
    #[error("file size too small {size}")]
    TooSmall {
        /// The file.
        path: String,
        /// The file's length in bytes.
        size: u64,
    },
    /// A corrupt page.
    #[error("{path}: page {page}: {fault}")]
    Page {
        /// The file.
        path: String,
        /// The page.
        page: u64,
        /// What is wrong with it.
        fault: PageFault,
    },
    /// No bucket of that name.
    #[error("bucket not found")]
    BucketNotFound {
        /// The name.
        bucket: String,
    },
    /// A bucket needs a name.
    #[error("bucket name required")]
    BucketNameRequired,
    /// Keys have at least one byte.
    #[error("key required")]
    KeyRequired,
    /// A key above 32,768 bytes.
    #[error("key too large")]
    KeyTooLarge {
        /// The length in bytes.
        size: usize,
    },
    /// A value above the format's size limit.
    #[error("value too large")]
    ValueTooLarge {
        /// The length in bytes.
        size: usize,
    },
    /// The key is a bucket's name where a value is wanted, or the reverse.
    #[error("incompatible value")]
    IncompatibleValue {
        /// The bucket that contains the key.
        bucket: String,
    },
    /// An earlier write or sync failed. The on-disk state is unknown, so further writes are
    /// refused.
    #[error("bolt: an earlier write or sync failed")]
    Failed,
}

/// The ways in which a page can be corrupt.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PageFault {
    /// The page does not have its checksum.
    #[error("its content differs from what was written")]
    Changed,
    /// The pages that this meta page reaches do not have the checksum that it records.
    #[error("the database is damaged: its pages differ from what was written")]
    Sum,
    /// The page ID is out of range.
    #[error("out of bounds: {high_water}")]
    OutOfBounds {
        /// The first page that was never allocated.
        high_water: u64,
    },
    /// The page is referenced more than once.
    #[error("multiple references")]
    MultipleReferences,
    /// The page is both reachable and on the freelist.
    #[error("reachable freed")]
    ReachableFreed,
    /// The page is on the freelist twice.
    #[error("already freed")]
    AlreadyFreed,
    /// The page is neither reachable nor on the freelist.
    #[error("unreachable unfreed")]
    UnreachableUnfreed,
    /// The page extends past the end of the file.
    #[error("past the end of the file")]
    PastEnd,
    /// The header has a different page ID.
    #[error("page id {found} in its header")]
    WrongId {
        /// The ID in the header.
        found: u64,
    },
    /// The page type is not valid at this position.
    #[error("invalid type: unknown<{flags:02x}>")]
    InvalidType {
        /// The type flags in the header.
        flags: u16,
    },
    /// The page's overflow extends past the high water mark.
    #[error("overflow of {overflow} pages is out of bounds: {high_water}")]
    Overflow {
        /// The number of overflow pages in the header.
        overflow: u32,
        /// The first page that was never allocated.
        high_water: u64,
    },
    /// The element count is too large for the page.
    #[error("no room for {count} elements")]
    Count {
        /// The stored count.
        count: u64,
    },
    /// A branch page without children.
    #[error("branch page without elements")]
    EmptyBranch,
    /// A leaf has element data but a count of zero. bbolt zeroes unused space, and would silently
    /// return no rows for this page.
    #[error("elements that are not counted")]
    Uncounted,
    /// An element whose key or value does not lie within the page.
    #[error("element {index} is out of bounds")]
    Element {
        /// The element's index.
        index: usize,
    },
    /// An element's key does not start where the preceding data ends. bbolt writes no gaps, and
    /// would silently return fewer rows for this page.
    #[error("element {index} is not contiguous with the preceding data")]
    Gap {
        /// The element's index.
        index: usize,
    },
    /// A key is not greater than the previous key.
    #[error("key[{index}] needs to be > than previous element")]
    KeyOrder {
        /// The element's index.
        index: usize,
    },
    /// The first key is less than the page's key in its parent.
    #[error("the first key[0] needs to be >= the key in the ancestor")]
    BelowAncestor,
    /// A key that belongs to a later page.
    #[error("key[{index}] needs to be < than key of the next element in ancestor")]
    AboveAncestor {
        /// The element's index.
        index: usize,
    },
    /// A bucket's header or inline page is corrupt.
    #[error("bucket[{index}]: {cause}")]
    Bucket {
        /// The index of the bucket's element.
        index: usize,
        /// What is wrong with it.
        cause: BucketFault,
    },
    /// The page is deeper than any valid tree allows.
    #[error("too deep")]
    TooDeep,
    /// The freelist holds an out-of-range page ID.
    #[error("freelist holds page {page}")]
    FreeOutOfBounds {
        /// The out-of-range page ID.
        page: u64,
    },
}

/// The ways in which a bucket's value can be corrupt.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BucketFault {
    /// Too short for the bucket header or the inline page that follows it.
    #[error("value too short")]
    Short,
    /// The inline page is not a leaf.
    #[error("inline page of type unknown<{flags:02x}>")]
    InlineType {
        /// The type flags in the header.
        flags: u16,
    },
    /// An inline page cannot hold buckets.
    #[error("bucket in an inline page")]
    InlineBucket,
    /// An inline page whose elements are damaged.
    #[error("inline page: {fault}")]
    InlinePage {
        /// The inline page's fault.
        fault: Box<PageFault>,
    },
}

impl BoltError {
    /// Whether the file's content is damaged, so that trying again cannot help.
    pub fn is_damage(&self) -> bool {
        match self {
            BoltError::Invalid { .. }
            | BoltError::Version { .. }
            | BoltError::Checksum { .. }
            | BoltError::Unverified { .. }
            | BoltError::Changed { .. }
            | BoltError::TooSmall { .. }
            | BoltError::Page { .. }
            | BoltError::BucketNotFound { .. }
            | BoltError::IncompatibleValue { .. } => true,
            BoltError::Io { .. }
            | BoltError::Locked { .. }
            | BoltError::BucketNameRequired
            | BoltError::KeyRequired
            | BoltError::KeyTooLarge { .. }
            | BoltError::ValueTooLarge { .. }
            | BoltError::Failed => false,
        }
    }

    pub(super) fn incompatible(bucket: &[u8]) -> BoltError {
        BoltError::IncompatibleValue { bucket: String::from_utf8_lossy(bucket).into() }
    }

    pub(super) fn bucket_not_found(bucket: &[u8]) -> BoltError {
        BoltError::BucketNotFound { bucket: String::from_utf8_lossy(bucket).into() }
    }

    pub(super) fn io(
        operation: &'static str,
        path: impl Into<String>,
    ) -> impl FnOnce(io::Error) -> BoltError {
        let path = path.into();
        move |source| BoltError::Io { operation, path, source }
    }
}
