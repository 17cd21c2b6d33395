//! Tests of the configuration file's keys and errors. The process tests compare each key with etcd.

use serde_json::json;

use super::*;
use crate::AutoCompaction;
use crate::CompatVersion::{V3_5, V3_6, V3_7};

fn read(file: &Json, compat: CompatVersion) -> Result<Config, ConfigError> {
    parse_file("etcd.yml", file, compat, || None, &mut Vec::new())
}

#[test]
fn keys_reach_the_settings_in_any_case() {
    let file = json!({
        "Name": "n1",
        "data-dir": "later",
        "DATA-DIR": "earlier",
        "Wal-Dir": "kept",
        "wal-dir": null,
        "compact-hash-check-time": 5_000_000_000_u64,
        "listen-client-urls": "http://127.0.0.1:1,http://127.0.0.1:2",
        "Peer-Transport-Security": {"Allowed-CN": ["a,b", "c"]},
        "discovery-fallback": "proxy",
    });
    let config = read(&file, V3_6).unwrap();
    assert_eq!([config.name, config.data_dir, config.wal_dir], ["n1", "later", "kept"]);
    assert_eq!(config.compact_hash_check_time.as_secs(), 5);
    assert_eq!(config.listen_client_urls.len(), 2);
    assert_eq!(config.advertise_client_urls, ["http://localhost:2379"]);
    assert_eq!(config.flags.list("peer-cert-allowed-cn"), ["a,b", "c"]);
}

#[test]
fn restrictions_that_only_a_file_can_express_are_kept() {
    let file = json!({
        "client-transport-security": {"allowed-cn": ["a"]},
        "ClientTLSInfo": {"CRLFile": "clients.crl", "ServerName": ""},
        "PeerTLSInfo": {"CRLFile": "peers.crl", "AllowedCN": "b"},
    });
    for compat in [V3_5, V3_6, V3_7] {
        let flags = read(&file, compat).unwrap().flags;
        assert_eq!(flags.list("client-cert-allowed-cn"), ["a"]);
        assert_eq!(flags.list("peer-cert-allowed-cn"), ["b"]);
        assert_eq!(flags.text("client-crl-file"), "clients.crl");
        assert_eq!(flags.text("peer-crl-file"), "peers.crl");
    }
}

#[test]
fn a_retention_without_a_mode_compacts_nothing_in_3_5() {
    let file = json!({"auto-compaction-retention": "1"});
    assert_eq!(read(&file, V3_5).unwrap().auto_compaction, AutoCompaction::Off);
    assert_ne!(read(&file, V3_6).unwrap().auto_compaction, AutoCompaction::Off);
}

#[test]
fn flags_that_are_no_keys_are_ignored_with_a_warning() {
    let skip = "experimental-peer-skip-client-san-verification";
    let file = json!({"cert-file": "c", skip: true, "socket-options": {"nothing": 1}});
    let mut lines = Vec::new();
    let config = parse_file("etcd.yml", &file, V3_5, || None, &mut lines).unwrap();
    assert!(config.flags.text("cert-file").is_empty() && !config.flags.is_on(skip));
    let keys: Vec<&str> = lines.iter().map(|line| &*line.fields[0].1).collect();
    assert_eq!(keys, ["cert-file", skip, "socket-options.nothing"]);
}

#[test]
fn errors_name_the_file_and_the_keys() {
    for (file, text, keys) in [
        (
            json!({"corrupt-check-time": "5s"}),
            "corrupt-check-time is \"5s\": expected a whole number of nanoseconds, without unit",
            None,
        ),
        (
            json!({"peer-transport-security": {"cert-file": 5}}),
            "peer-transport-security.cert-file is 5: expected a string, in quotes if needed",
            None,
        ),
        (json!([1]), "the file contains [1]: expected a map of keys", None),
        (
            json!({"PeerTLSInfo": {"ServerName": "a"}}),
            "PeerTLSInfo.ServerName is \"a\": this is not supported",
            Some("PeerTLSInfo.ServerName"),
        ),
        (
            json!({"name": "a", "listen-metrics-urls": "http://:1"}),
            "expected IP in URL for binding (http://:1)",
            Some("listen-metrics-urls"),
        ),
        (
            json!({"name": "a", "tls-min-version": "TLS1.3", "tls-max-version": "TLS1.2"}),
            "min version (TLS1.3) is greater than max version (TLS1.2)",
            Some("tls-max-version, tls-min-version"),
        ),
    ] {
        let line = read(&file, V3_7).unwrap_err().lines().remove(0);
        let mut expected = vec![("error", text.to_owned()), ("path", "etcd.yml".to_owned())];
        expected.extend(keys.map(|keys| ("keys", keys.to_owned())));
        assert_eq!(line.fields, expected);
    }
}
