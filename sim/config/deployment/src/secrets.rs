//! Keeps credentials out of scenarios and reports. The user's files also hold settings for other
//! programs, and many of those begin with `ETCD_`.

use detsim_language::flags::is_flag;
use serde_json::{Map, Value};

/// The replacement for a value that is withheld.
pub const REPLACED: &str = "replaced";

/// A setting whose name contains one of these words is a credential, even if etcd knows it.
const SECRET_WORDS: &[&str] = &["password", "secret", "discovery-user"];

/// These words suggest a credential in the name of a setting that etcd does not know. They are too
/// common in etcd's own flags, such as `key-file` and `auth-token`, to count there.
const SUSPECT_WORDS: &[&str] = &["pass", "pin", "pw", "key", "token", "cred", "user"];

/// Whether the value of a setting must be withheld, because its name marks it as a credential, or
/// because it is a URL with a login. A setting that etcd does not know is withheld too, unless its
/// name is harmless and its value is an absolute path, a Boolean, a number or a duration.
pub fn is_secret(flag: &str, value: &str) -> bool {
    let name_has = |words: &[&str]| words.iter().any(|word| flag.contains(word));
    let has_login = value.contains("://") && value.contains('@');
    // etcd reads `ETCD_VERIFY` and `ETCD_UNSUPPORTED_ARCH`, although they set no flag.
    let is_known = is_flag(flag) || ["verify", "unsupported-arch"].contains(&flag);
    let is_plain = value.starts_with('/')
        || ["true", "false"].contains(&value)
        || value.trim_end_matches(['h', 'm', 'n', 's']).parse::<u64>().is_ok();
    let is_harmless = is_known || is_plain && !name_has(SUSPECT_WORDS);
    !value.is_empty() && (name_has(SECRET_WORDS) || has_login || !is_harmless)
}

/// Whether a line of any of the user's files should not be quoted.
pub fn may_hold_secret(line: &str) -> bool {
    let line = line.to_ascii_lowercase().replace('_', "-");
    let names = line.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
    let mut flags = names.map(|name| name.trim_start_matches('-').trim_start_matches("etcd-"));
    let has = |flag: &str, words: &[&str]| words.iter().any(|word| flag.contains(word));
    may_hold_login(&line)
        || flags.any(|flag| has(flag, SECRET_WORDS) || (!is_flag(flag) && has(flag, SUSPECT_WORDS)))
}

/// Whether a text may have a URL with a user and a password.
fn may_hold_login(text: &str) -> bool {
    text.contains("://") && text.contains('@')
}

/// Whether a line gives a value to a setting that is named like a credential. Unlike
/// [`may_hold_secret`], it does not take a value such as `server-key.pem` for such a name.
pub fn sets_secret(line: &str) -> bool {
    line.split_whitespace().any(|word| {
        let is_name = word.trim_start_matches(['"', '\'', '[']).starts_with('-');
        let names = word.rfind(['=', ':']).map(|end| &word[..end]).or(is_name.then_some(word));
        may_hold_login(word) || names.is_some_and(may_hold_secret)
    })
}

/// Withholds the secrets among the keys of a configuration file.
pub fn remove_from(keys: &mut Map<String, Value>) {
    for (key, value) in keys {
        remove_in(&key.to_ascii_lowercase(), value);
    }
}

/// Withholds the secrets in the value of `key`, which is in lower case.
fn remove_in(key: &str, value: &mut Value) {
    match value {
        Value::String(text) if is_secret(key, text) => *value = REPLACED.into(),
        Value::Number(number) if is_secret(key, &number.to_string()) => *value = REPLACED.into(),
        Value::Array(items) => {
            for item in items {
                remove_in(key, item);
            }
        }
        Value::Object(keys) => {
            let is_tls = key.ends_with("transport-security");
            for (inner, value) in keys {
                let inner = inner.to_ascii_lowercase();
                // etcd needs the file names and the allowed names in its TLS sections. Most of
                // those keys are not the names of flags, so `is_secret` would withhold them.
                if !(is_tls && (inner.ends_with("-file") || inner.starts_with("allowed-"))) {
                    remove_in(&inner, value);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_is_withheld_by_its_name_or_its_form() {
        for (flag, value, expected) in [
            ("discovery-password", "x", true),
            ("discovery-password", "", false),
            ("discovery", "https://user:x@example.com", true),
            ("key-file", "server.key", false),
            ("backup-bucket", "nightly", true),
            ("backup-interval", "30m", false),
            ("backup-pin", "1234", true),
        ] {
            assert_eq!(is_secret(flag, value), expected, "{flag}={value}");
        }
    }

    #[test]
    fn a_line_is_quoted_unless_it_suggests_a_credential() {
        for line in ["ETCD_ROOT_PASSWORD=x", "etcdctl --user root:x", "AWS_KEY: x", "https://a:b@c"]
        {
            assert!(may_hold_secret(line), "{line}");
        }
        for line in ["Restart=no", "ETCD_INITIAL_CLUSTER_TOKEN=a", "- --key-file=/a.pem"] {
            assert!(!may_hold_secret(line), "{line}");
        }
    }

    #[test]
    fn numbers_and_unknown_tls_keys_in_a_file_are_withheld() {
        let file = |number: Value, text: &str| {
            json!({
                "password": number,
                "auth-token-ttl": 300,
                "peer-transport-security":
                    {"key-file": "peer.key", "allowed-cn": ["peer"], "passphrase": text},
            })
        };
        let mut given = file(json!(123_456), "x");
        remove_from(given.as_object_mut().expect("it is a map"));
        assert_eq!(given, file(json!(REPLACED), REPLACED));
    }
}
