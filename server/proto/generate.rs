//! Checks that `server/proto/generated` is what the definitions in `server/proto` compile to.
//!
//! The generated code is checked in, because building its compilers would lengthen every first
//! build. They are written in Rust, so no `protoc` is needed. To regenerate it:
//!
//! ```text
//! DETCD_BLESS=1 cargo test -p scripts --features protobuf --test protobuf
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::fs;
use std::path::Path;

use prost::Message;

const FILES: [&str; 10] = [
    "mvcc.proto",
    "auth.proto",
    "rpc.proto",
    "lock.proto",
    "election.proto",
    "raft.proto",
    "raft_internal.proto",
    "wal.proto",
    "lease.proto",
    "v2.proto",
];

/// Messages with repeated message fields, for which prost does not derive `Hash`. The simulator
/// needs it for trace hashes.
const HASHED: [&str; 18] = [
    "RangeResponse",
    "DeleteRangeResponse",
    "RequestOp",
    "ResponseOp",
    "TxnRequest",
    "TxnResponse",
    "WatchResponse",
    "LeaseCheckpointRequest",
    "LeaseLeasesResponse",
    "MemberAddResponse",
    "MemberRemoveResponse",
    "MemberUpdateResponse",
    "MemberListResponse",
    "MemberPromoteResponse",
    "AlarmResponse",
    "AuthRoleGetResponse",
    "RangeStreamResponse",
    "InternalRaftRequest",
];

/// Rarely used fields of an entry. They are boxed to keep every entry cheap to move.
const RARE: [&str; 21] = [
    "v2",
    "range",
    "cluster_member_attr_set",
    "auth_enable",
    "auth_disable",
    "authenticate",
    "auth_status",
    "auth_user_add",
    "auth_user_delete",
    "auth_user_get",
    "auth_user_change_password",
    "auth_user_grant_role",
    "auth_user_revoke_role",
    "auth_user_list",
    "auth_role_list",
    "auth_role_add",
    "auth_role_delete",
    "auth_role_get",
    "auth_role_grant_permission",
    "auth_role_revoke_permission",
    "downgrade_version_test",
];

fn generate(definitions: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(FILES, [definitions])?;
    // Files of packages that no longer exist must not remain.
    if out.exists() {
        fs::remove_dir_all(out)?;
    }
    fs::create_dir_all(out)?;
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    let mut build = prost_build::Config::new();
    build.bytes(["."]).boxed(".etcdserverpb.RequestOp.request.request_txn");
    build.boxed(".etcdserverpb.ResponseOp.response.response_txn");
    for field in RARE {
        build.boxed(format!(".etcdserverpb.InternalRaftRequest.{field}"));
    }
    for message in HASHED {
        build.type_attribute(format!(".etcdserverpb.{message}"), "#[derive(Eq, Hash)]");
    }
    build.out_dir(out).compile_fds(descriptors)?;
    Ok(())
}

fn contents(directory: &Path) -> std::io::Result<BTreeMap<OsString, Vec<u8>>> {
    let mut contents = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        contents.insert(entry.file_name(), fs::read(entry.path())?);
    }
    Ok(contents)
}

#[test]
fn the_generated_code_is_current() -> Result<(), Box<dyn Error>> {
    let definitions = Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/proto");
    let checked_in = definitions.join("generated");
    if std::env::var_os("DETCD_BLESS").is_some() {
        generate(&definitions, &checked_in)?;
    }
    let fresh = Path::new(env!("CARGO_TARGET_TMPDIR")).join("protobuf");
    generate(&definitions, &fresh)?;
    assert!(contents(&fresh)? == contents(&checked_in)?, "run this test with DETCD_BLESS=1");
    Ok(())
}
