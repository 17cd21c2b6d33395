//! `.snap` files: the checksummed metadata of a raft snapshot (contract-cluster.md, section 6.4).
//! The snapshot's database is a separate file.

mod members;
mod store;
mod v2_data;

use bytes::Bytes;
use prost::Message;
use thiserror::Error;

use crate::message::SnapshotMark;
use crate::proto::{raftpb, walpb};

pub use members::MembersImage;
pub use store::{V2Store, V2StoreError};
pub use v2_data::{V2Data, V2DataError};

/// Why a `.snap` file cannot be read. The messages match etcd's.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SnapError {
    /// No checksum or no content.
    #[error("snap: empty snapshot")]
    Empty,
    /// The checksum does not match.
    #[error("snap: crc mismatch")]
    Checksum,
    /// Not protobuf.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
}

/// The name of a snapshot's `.snap` file.
pub fn file_name(mark: &SnapshotMark) -> String {
    format!("{:016x}-{:016x}.snap", mark.term, mark.index)
}

/// Encodes a `.snap` file, including the membership that etcd before 3.7 reads from it.
pub fn encode(mark: &SnapshotMark, members: &MembersImage) -> Vec<u8> {
    let metadata = raftpb::SnapshotMetadata {
        conf_state: mark.conf_state.clone(),
        index: Some(mark.index),
        term: Some(mark.term),
    };
    let data = Some(members.to_json());
    let snapshot = raftpb::Snapshot { data, metadata: Some(metadata) };
    let data = Bytes::from(snapshot.encode_to_vec());
    walpb::SnapFile { crc: Some(crate::crc::of(&data)), data: Some(data) }.encode_to_vec()
}

/// Reads a `.snap` file: the snapshot's position, and the JSON of its v2 store.
///
/// # Errors
///
/// If the file is empty, is not protobuf, or fails its checksum.
pub fn decode(bytes: &[u8]) -> Result<(SnapshotMark, Bytes), SnapError> {
    let file = walpb::SnapFile::decode(bytes)?;
    let crc = file.crc();
    let data = file.data.unwrap_or_default();
    // etcd takes a checksum of 0 for a missing one.
    if crc == 0 || data.is_empty() {
        return Err(SnapError::Empty);
    }
    if crc != crate::crc::of(&data) {
        return Err(SnapError::Checksum);
    }
    let snapshot = raftpb::Snapshot::decode(data)?;
    let metadata = snapshot.metadata.unwrap_or_default();
    let index = metadata.index();
    let term = metadata.term();
    let mark = SnapshotMark { index, term, conf_state: metadata.conf_state };
    Ok((mark, snapshot.data.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark() -> SnapshotMark {
        let voters = vec![0x1d, 0xfffe_0000_0000_0001];
        let conf_state =
            raftpb::ConfState { voters, auto_leave: Some(false), ..Default::default() };
        SnapshotMark { index: 0x7e, term: 2, conf_state: Some(conf_state) }
    }

    #[test]
    fn a_snap_file_round_trips() {
        assert_eq!(file_name(&mark()), "0000000000000002-000000000000007e.snap");
        let members = MembersImage::default();
        assert_eq!(decode(&encode(&mark(), &members)), Ok((mark(), members.to_json())));
    }

    #[test]
    fn decode_errors_match_etcds_messages() {
        let text = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(text(b""), "snap: empty snapshot");
        let zero = walpb::SnapFile { crc: Some(0), data: Some(Bytes::from_static(b"x")) };
        assert_eq!(text(&zero.encode_to_vec()), "snap: empty snapshot");
        let no_data = walpb::SnapFile { crc: Some(1), data: None };
        assert_eq!(text(&no_data.encode_to_vec()), "snap: empty snapshot");
        let mut bytes = encode(&mark(), &MembersImage::default());
        *bytes.last_mut().expect("it has bytes") ^= 1;
        assert_eq!(text(&bytes), "snap: crc mismatch");
        assert!(matches!(decode(b"\xff"), Err(SnapError::Malformed(_))));
    }
}
