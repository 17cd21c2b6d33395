//! Signed tokens (JWT), which any member with the key accepts.

use std::process::Command;

use scripts::peers;

use crate::support::member::{Certificates, Cluster, Member, Scratch, both_servers, detcd};

/// Creates the root user and enables authentication.
fn guard(member: &Member) {
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"its"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        let answer = member.post(&format!("/v3/auth/{path}"), body);
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
}

fn log_in(member: &Member) -> String {
    let answer = member.post("/v3/auth/authenticate", r#"{"name":"root","password":"its"}"#);
    let token = answer.split(r#""token":""#).nth(1).and_then(|rest| rest.split('"').next());
    token.unwrap_or_else(|| panic!("{answer}")).to_owned()
}

fn put(member: &Member, token: &str) -> String {
    call(member, token, "kv/put", r#"{"key":"YQ==","value":"Yg=="}"#)
}

fn call(member: &Member, token: &str, path: &str, body: &str) -> String {
    let length = body.len();
    let request = format!(
        "POST /v3/{path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nAuthorization: {token}\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    );
    member.exchange(&request).expect("it answers")
}

fn signing(scratch: &Scratch, names: &[&str]) -> Cluster {
    let files = Certificates::new(scratch);
    let public = files.certificate;
    let private = files.key;
    let flag = format!("--auth-token=jwt,pub-key={public},priv-key={private},sign-method=ES384");
    let mut cluster = Cluster::new(scratch, names);
    cluster.flags.push(flag);
    cluster
}

#[test]
fn a_signed_token_is_valid_after_a_restart() {
    let scratch = Scratch::new("tokens");
    let cluster = signing(&scratch, &["n1"]);
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    guard(&member);
    let token = log_in(&member);
    assert!(put(&member, &token).starts_with("HTTP/1.1 200"), "{token}");
    member.terminate();
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    assert!(put(&member, &token).starts_with("HTTP/1.1 200"), "{token}");
    let forged = put(&member, &token[..token.len() - 4]);
    assert!(forged.contains("etcdserver: invalid auth token"), "{forged}");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn detcd_and_etcd_accept_each_others_tokens() {
    let etcd = peers::etcd();
    let scratch = Scratch::new("mixed-tokens");
    let cluster = signing(&scratch, &["n1", "n2"]);
    let mut members = cluster.start_all(&[&detcd(), &etcd]);
    members.iter_mut().for_each(Member::wait_until_ready);
    guard(&members[0]);
    for from in &members {
        let token = log_in(from);
        for to in &members {
            let answer = put(to, &token);
            assert!(answer.starts_with("HTTP/1.1 200"), "{token}: {answer}");
        }
    }
}

#[test]
fn an_outdated_token_is_refused_even_an_empty_transaction() {
    for program in both_servers() {
        let scratch = Scratch::new("outdated-token");
        let mut member = signing(&scratch, &["n1"]).start(0, &program);
        member.wait_until_ready();
        guard(&member);
        let token = log_in(&member);
        for (path, body) in [("kv/txn", "{}"), ("auth/role/add", r#"{"name":"new"}"#)] {
            let answer = call(&member, &token, path, body);
            assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        }
        let answer = call(&member, &token, "kv/txn", "{}");
        assert!(answer.contains("revision of auth store is old"), "{answer}");
    }
}

#[test]
fn invalid_token_options_fail_startup_as_in_etcd() {
    for (options, reason) in [
        ("jwt,sign-method=RS256", "auth: missing key data"),
        ("jwt,sign-method=RS256,priv-key=/no/file", "open /no/file: no such file or directory"),
        ("jwt,sign-method=best", "auth: invalid auth signature method"),
        ("other", "unknown token type"),
    ] {
        let output = Command::new(detcd()).arg(format!("--auth-token={options}")).output();
        let output = output.expect("it runs");
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{printed}");
        assert!(printed.contains(reason) && printed.contains("discovery failed"), "{printed}");
    }
}
