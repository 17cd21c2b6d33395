//! Computes the settings that a server ends up with, from its flags, its environment variables and
//! its configuration file.

use std::collections::BTreeMap;

use detsim_language::flags::{self, CONFIG_FILE, SERVER};
use serde_json::{Map, Value};

use crate::{Flags, Type, value_of, yaml};

/// The content of a configuration file.
pub type Keys = Map<String, Value>;

const CLIENT_SECTION: &str = "client-transport-security.";
const PEER_SECTION: &str = "peer-transport-security.";

/// etcd's default URLs.
const CLIENT_URL: &str = "http://localhost:2379";
const PEER_URL: &str = "http://localhost:2380";

/// The path of the configuration file that flags or variables name.
pub fn file_of(given: &[(String, String)]) -> Option<&str> {
    let named = [CONFIG_FILE, "ETCD_CONFIG_FILE"].map(|name| value_of(given, name));
    named.into_iter().flatten().find(|path| !path.is_empty())
}

/// Reads the configuration file that flags or variables name, if they name one. `files` are the
/// texts of the host's files, by path.
///
/// # Errors
///
/// Returns the file's path if it is missing or malformed.
pub fn read_file<'a>(
    given: &'a [(String, String)],
    files: &BTreeMap<String, String>,
) -> Result<Option<Keys>, &'a str> {
    let Some(path) = file_of(given) else { return Ok(None) };
    let text = files.get(&format!("/{}", path.trim_start_matches('/'))).ok_or(path)?;
    match yaml::read(text.as_bytes()).map(|document| document.value) {
        Ok(Value::Object(keys)) => Ok(Some(keys)),
        Ok(Value::Null) => Ok(Some(Keys::new())),
        _ => Err(path),
    }
}

/// The settings of a server as flags. `file` is the configuration file that `given` names.
///
/// Returns `None` if no variable, file or default contributes, so that `given` is already complete.
/// With `option exact-flags` or a configuration file, detsim passes no flags of its own. The
/// result then includes etcd's defaults for the name, the data directory and the URLs.
pub fn effective(
    given: &[(String, String)],
    file: Option<&Keys>,
    has_exact_flags: bool,
) -> Option<Flags> {
    let path = file_of(given);
    if !has_exact_flags
        && path.is_none()
        && given.iter().all(|(name, _)| flags::set_by(name).is_none())
    {
        return None;
    }
    let mut settings = Flags::new();
    if let Some(file) = path.and(file) {
        settings.extend(keys_of(file).into_iter().map(|(key, value)| (flag_of_key(&key), value)));
    }
    for (name, value) in given {
        let is_variable = flags::is_variable(name);
        let has_effect = match path {
            // With a file, etcd ignores all its flags and variables, but the Go runtime does not.
            // `server` is detsim's own flag.
            Some(_) => name == SERVER || (is_variable && flags::set_by(name).is_none()),
            // An empty variable counts as unset.
            None => !is_variable || !value.is_empty(),
        };
        if has_effect {
            settings.push((flags::setting(name), value.clone()));
        }
    }
    if has_exact_flags || path.is_some() {
        add_defaults(&mut settings);
    }
    Some(settings)
}

/// Adds etcd's defaults for the name, the data directory and the URLs that are unset or empty.
fn add_defaults(settings: &mut Flags) {
    let name = get_or_insert(settings, "name", "default");
    get_or_insert(settings, "data-dir", &format!("{name}.etcd"));
    get_or_insert(settings, "listen-client-urls", CLIENT_URL);
    get_or_insert(settings, "advertise-client-urls", CLIENT_URL);
    get_or_insert(settings, "listen-peer-urls", PEER_URL);
    let peers = get_or_insert(settings, "initial-advertise-peer-urls", PEER_URL);
    let entries: Vec<String> = peers.split(',').map(|url| format!("{name}={url}")).collect();
    get_or_insert(settings, "initial-cluster", &entries.join(","));
}

/// Returns a setting's value, after setting it to `default` if it is unset or empty.
fn get_or_insert(settings: &mut Flags, name: &str, default: &str) -> String {
    settings.retain(|(known, value)| known != name || !value.is_empty());
    if let Some(value) = value_of(settings, name) {
        return value.to_owned();
    }
    settings.push((name.to_owned(), default.to_owned()));
    default.to_owned()
}

/// The keys of a configuration file that are not null, with their values as a flag would have them.
/// A key in a section is named `peer-transport-security.cert-file`.
pub fn keys_of(file: &Keys) -> Flags {
    let mut keys = Flags::new();
    file.iter().for_each(|(key, value)| flatten(key, value, &mut keys));
    keys
}

/// Appends a key, or the keys below it.
fn flatten(key: &str, value: &Value, keys: &mut Flags) {
    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let text = match value {
        Value::Null => return,
        Value::Object(section) => {
            for (name, inner) in section {
                flatten(&format!("{key}.{name}"), inner, keys);
            }
            return;
        }
        Value::Array(items) => items.iter().map(plain).collect::<Vec<String>>().join(","),
        Value::Number(nanos) if Type::of(key) == Type::Duration => format!("{nanos}ns"),
        other => plain(other),
    };
    keys.push((key.to_owned(), text));
}

/// The flag that a key of a configuration file stands for.
pub fn flag_of_key(key: &str) -> String {
    let key = key.to_ascii_lowercase();
    match (key.strip_prefix(CLIENT_SECTION), key.strip_prefix(PEER_SECTION)) {
        (Some(name), _) if name.starts_with("allowed-") => format!("client-cert-{name}"),
        (Some(name), _) => name.to_owned(),
        (_, Some(name)) if name.starts_with("allowed-") => format!("peer-cert-{name}"),
        (_, Some(name)) => format!("peer-{name}"),
        // etcd ignores these outside their sections, so they must not look like its flags.
        _ if key.ends_with("-file") || key.ends_with("-auth") || key.ends_with("auto-tls") => {
            format!(".{key}")
        }
        _ => key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(given: &str, file: &str, has_exact_flags: bool) -> Option<String> {
        let pairs = given.split(' ').filter_map(|it| it.split_once('='));
        let given: Flags = pairs.map(|(name, it)| (name.to_owned(), it.to_owned())).collect();
        let files = BTreeMap::from([("/e.yaml".to_owned(), file.to_owned())]);
        let settings =
            effective(&given, read_file(&given, &files).unwrap().as_ref(), has_exact_flags)?
                .into_iter();
        let shown = settings.filter(|it| !it.0.ends_with("-urls")).map(|it| it.0 + "=" + &it.1);
        Some(shown.collect::<Vec<String>>().join(" "))
    }

    #[test]
    fn a_variable_sets_its_flag_unless_it_is_empty() {
        assert_eq!(check("name=a GOGC=5", "", false), None);
        assert_eq!(check("ETCD_NAME=a ETCD_WAL_DIR= GOGC=5", "", false).unwrap(), "name=a GOGC=5");
        let defaults = "name=a data-dir=a.etcd initial-cluster=a=http://localhost:2380";
        assert_eq!(check("ETCD_NAME=a", "", true).unwrap(), defaults);
    }

    #[test]
    fn milliseconds_in_a_file_get_no_unit() {
        for key in ["election-timeout", "proxy-dial-timeout", "proxy-refresh-interval"] {
            let file = Keys::from_iter([(key.to_owned(), 1_000.into())]);
            assert_eq!(keys_of(&file), [(key.to_owned(), "1000".to_owned())]);
        }
    }

    #[test]
    fn a_file_replaces_all_flags_and_variables() {
        let file = "name: b\ndata-dir: /d\nwal-dir:\ninitial-cluster: c\ncorrupt-check-time: 5\n\
                    cert-file: x\npeer-transport-security: {cert-file: p, allowed-cn: [q, r]}";
        assert_eq!(
            check("name=a ETCD_MAX_WALS=1 config-file=/e.yaml server=2", file, false).unwrap(),
            ".cert-file=x corrupt-check-time=5ns data-dir=/d initial-cluster=c name=b \
             peer-cert-allowed-cn=q,r peer-cert-file=p server=2"
        );
    }
}
