//! Short, human-readable descriptions of members, log entries and keys, for findings.

use detsim_record::{Blob, CREATED_EARLIER, Command, KeyValue, UNRECORDED, words};

/// Member ids as etcd prints them: `[8211f1d0f64f3269 91bc3c398fb3c146]`.
pub fn identities(identities: &[u64]) -> String {
    let names: Vec<_> = identities.iter().map(|identity| format!("{identity:x}")).collect();
    format!("[{}]", names.join(" "))
}

/// Describes the command of a log entry.
pub fn command(command: &Command) -> String {
    match command {
        Command::Client(call) => words::call(call),
        Command::TermStart => "a term begins".to_owned(),
        Command::ConfChange { what, .. } => format!("member change: {what}"),
        Command::Attributes { name, .. } => format!("{name} publishes its attributes"),
        Command::ClusterVersion(minor) => format!("the cluster version becomes 3.{minor}"),
        Command::Downgrade(Some(minor)) => format!("a downgrade to 3.{minor} begins"),
        Command::Downgrade(None) => "the downgrade ends".to_owned(),
        Command::LeaseCheckpoints(_) => "a checkpoint of leases".to_owned(),
        Command::Internal { what } => what.clone(),
        Command::Undecoded => "an entry that cannot be decoded".to_owned(),
        Command::Restored { bumped: 0, .. } => "a snapshot's content".to_owned(),
        Command::Restored { bumped, .. } => {
            format!("a snapshot's content, {bumped} revisions higher")
        }
        Command::Imported(imported) => {
            format!("an imported snapshot's content, at revision {}", imported.revision)
        }
        Command::LeaseExpired { id } => format!("lease {id} expires"),
    }
}

/// Describes a key-value pair, with the revisions, the version and the lease that are recorded.
pub fn key_value(kv: &KeyValue) -> String {
    let lease = if kv.lease == 0 { String::new() } else { recorded(" lease", kv.lease) };
    format!(
        "{:?}={}{}{}{}{lease}",
        kv.key,
        value(&kv.value),
        recorded(" created", kv.create_revision),
        recorded(" modified", kv.mod_revision),
        recorded(" version", kv.version)
    )
}

/// Describes a put or a delete. `kv` is the key-value pair as a watch event has it.
pub fn change(kv: &KeyValue, is_delete: bool) -> String {
    if is_delete {
        format!("the delete of {:?} at revision {}", kv.key, kv.mod_revision)
    } else {
        format!("the put of {}", key_value(kv))
    }
}

/// Describes two key-value pairs that differ. A long common prefix of the values is left out, so
/// that truncation does not hide the first difference.
pub fn differing(one: &KeyValue, other: &KeyValue) -> (String, String) {
    // How many equal bytes are shown before the first difference.
    const CONTEXT: usize = 40;
    let same = one.value.0.iter().zip(other.value.0.iter()).take_while(|(a, b)| a == b).count();
    let show = |kv: &KeyValue| match same.checked_sub(CONTEXT) {
        Some(skipped @ 1..) => {
            let value = Blob([b"...", &kv.value.0[skipped..]].concat().into());
            key_value(&KeyValue { value, ..kv.clone() })
        }
        _ => key_value(kv),
    };
    (show(one), show(other))
}

/// A value, truncated if long.
fn value(value: &Blob) -> String {
    // A value of up to this many bytes is shown whole. A longer one is cut to a quarter of that.
    const SHOWN_MAX: usize = 400;
    match value.0.len() {
        ..=SHOWN_MAX => format!("{value:?}"),
        bytes => format!("{:?}… ({bytes} bytes)", Blob(value.0[..SHOWN_MAX / 4].into())),
    }
}

/// A labelled number; empty if an imported history does not record it.
fn recorded(what: &str, number: i64) -> String {
    match number {
        UNRECORDED => String::new(),
        CREATED_EARLIER => format!("{what} earlier"),
        _ => format!("{what} {number}"),
    }
}
