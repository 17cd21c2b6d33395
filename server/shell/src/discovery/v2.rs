//! v2 discovery (`--discovery`, in etcd 3.5 and 3.6). The registry is a directory in another etcd's
//! v2 keys API. As in v3 discovery, it holds `_config/size` and one key per member.

use std::io;

use detcd::config::url::Url;
use detcd_wire::h1;
use serde_json::Value;

use super::{Entry, Registry};

impl Registry<'_> {
    /// The value of a key, or the keys of a directory by their last change. Members only create
    /// their keys, so that is the order of registration. `path` is relative to the discovery URL.
    /// Each key that is returned is a slash and the last part of its path.
    pub(super) fn read_v2(&mut self, path: &str) -> Vec<Entry> {
        let answer = self.retry(|registry, url| registry.call_v2(url, "GET", path, ""));
        let node = &answer["node"];
        let mut nodes: Vec<&Value> = match node["nodes"].as_array() {
            Some(nodes) => nodes.iter().collect(),
            None => vec![node],
        };
        nodes.sort_by_key(|node| node["modifiedIndex"].as_u64());
        // A subdirectory, such as `_config`, has no value and is skipped.
        let entry = |node: &Value| {
            let name = node["key"].as_str()?.rsplit('/').next()?;
            Some(Entry { key: format!("/{name}"), value: node["value"].as_str()?.to_owned() })
        };
        nodes.into_iter().filter_map(entry).collect()
    }

    /// Creates a key, unless it exists.
    pub(super) fn create_v2(&mut self, path: &str, value: &str) {
        let escaped: String = value.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let path = format!("{path}?prevExist=false");
        let form = format!("value={escaped}");
        self.retry(|registry, url| registry.call_v2(url, "PUT", &path, &form));
    }

    /// Sends one request. "Key not found" (404) and "key exists" (412) are not errors: they return
    /// JSON without a `node`.
    fn call_v2(&self, url: &str, method: &str, path: &str, form: &str) -> io::Result<Value> {
        let mut url = Url::parse(url).map_err(io::Error::other)?;
        let target = format!("{}{path}", url.path.trim_end_matches('/'));
        let fields =
            [("Content-Type", "application/x-www-form-urlencoded"), ("Connection", "close")];
        let mut bytes = Vec::new();
        h1::request(&mut bytes, method, &target, &url.host, &fields, form.as_bytes());
        if url.host_port().is_none() {
            url.host += if url.scheme == "https" { ":443" } else { ":80" };
        }
        let answer = self.exchange(&url, &bytes)?;
        match answer.head.status() {
            // A server without the v2 API answers in plain text. That reads as a missing key, so
            // discovery fails at the size instead of retrying forever.
            ..300 | 404 | 412 => Ok(serde_json::from_slice(&answer.body).unwrap_or_default()),
            _ => Err(io::Error::other(String::from_utf8_lossy(&answer.body))),
        }
    }
}
