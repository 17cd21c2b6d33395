//! Keeps credentials out of scenarios and reports. The user's files also hold settings for other
//! programs, and many of those begin with `ETCD_`.

use detsim_language::flags::is_flag;
use serde_json::{Map, Value};

/// The replacement for a value that is withheld.
pub const REPLACED: &str = "replaced";

/// Whether the value of a setting must be withheld. If etcd does not know the setting, only paths,
/// Booleans, numbers and durations are considered safe.
pub fn is_secret(flag: &str, value: &str) -> bool {
    let has = |words: &[&str]| words.iter().any(|word| flag.contains(word));
    let is_plain = value.starts_with('/')
        || ["true", "false"].contains(&value)
        || value.trim_end_matches(['h', 'm', 'n', 's']).parse::<u64>().is_ok();
    let is_foreign = !is_flag(flag) && !["verify", "unsupported-arch"].contains(&flag);
    !value.is_empty()
        && (has(&["password", "secret", "discovery-user"])
            || value.contains("://") && value.contains('@')
            || is_foreign
                && (!is_plain || has(&["pass", "pin", "pw", "key", "token", "cred", "user"])))
}

/// Withholds the secrets among the keys of a configuration file.
pub fn remove_from(keys: &mut Map<String, Value>) {
    for (key, value) in keys.iter_mut().filter(|(key, _)| !key.ends_with("transport-security")) {
        remove_in(key, value);
    }
}

fn remove_in(key: &str, value: &mut Value) {
    match value {
        Value::String(text) if is_secret(&key.to_ascii_lowercase(), text) => {
            *value = REPLACED.into()
        }
        Value::Array(items) => items.iter_mut().for_each(|item| remove_in(key, item)),
        Value::Object(keys) => remove_from(keys),
        _ => {}
    }
}
