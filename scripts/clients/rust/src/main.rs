//! Tests with the tonic-based etcd-client crate. A failed expectation does not stop the run.
//!
//! The arguments are the server's endpoint, and a file with its process ID. The caller must restart
//! the server when it is killed.

use std::fmt::Debug;
use std::process::{Command, ExitCode};
use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, DeleteOptions, Error, GetOptions, LockOptions,
    PutOptions, ResignOptions, SortOrder, SortTarget, Txn, TxnOp, WatchOptions, WatchStream,
};
use tokio::time::sleep;

type Result<T> = std::result::Result<T, Error>;

/// Counts failed expectations.
struct Judge {
    failures: u32,
}

impl Judge {
    fn expect<T: PartialEq + Debug>(&mut self, what: &str, found: T, expected: T) {
        if found == expected {
            println!("ok     {what}");
        } else {
            self.failures += 1;
            println!("WRONG  {what}\n   expected {expected:?}\n   found    {found:?}");
        }
    }

    /// Counts a failure if an unexpected error has ended a part of the test.
    fn expect_finished(&mut self, part: &str, ended: Result<()>) {
        if let Err(error) = ended {
            self.failures += 1;
            println!("WRONG  {part} ended by {error}");
        }
    }
}

/// The gRPC status code and message of a result. An error that arose in the client library has no
/// such code, so it gets a label that equals none of them.
fn status_of<T>(answer: Result<T>) -> (String, String) {
    match answer {
        Ok(_) => ("Ok".to_owned(), String::new()),
        Err(Error::GRpcStatus(status)) => {
            (format!("{:?}", status.code()), status.message().to_owned())
        }
        Err(error) => ("of the library".to_owned(), error.to_string()),
    }
}

/// An expected result of [`status_of`].
fn status(code: &str, text: &str) -> (String, String) {
    (code.to_owned(), text.to_owned())
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [endpoint, process_file] = &arguments[..] else {
        eprintln!("expected two arguments: ENDPOINT PID_FILE");
        return ExitCode::from(2);
    };
    let Ok(mut client) = Client::connect([endpoint], None).await else {
        println!("WRONG  nobody answers");
        return ExitCode::FAILURE;
    };
    let mut judge = Judge { failures: 0 };
    let ended = keys(&mut judge, &mut client).await;
    judge.expect_finished("keys", ended);
    let ended = watches(&mut judge, &mut client).await;
    judge.expect_finished("watches", ended);
    let ended = leases(&mut judge, &mut client).await;
    judge.expect_finished("leases", ended);
    let ended = locks(&mut judge, &mut client).await;
    judge.expect_finished("locks", ended);
    let ended = restart(&mut judge, &mut client, process_file).await;
    judge.expect_finished("restart", ended);
    let ended = users(&mut judge, &mut client, endpoint).await;
    judge.expect_finished("users", ended);
    if judge.failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn keys(judge: &mut Judge, client: &mut Client) -> Result<()> {
    for key in ["a/1", "a/2", "a/3"] {
        client.put(key, key, None).await?;
    }
    let backward = GetOptions::new().with_prefix().with_limit(2);
    let backward = backward.with_sort(SortTarget::Key, SortOrder::Descend);
    let page = client.get("a/", Some(backward)).await?;
    let names: Vec<&[u8]> = page.kvs().iter().map(|kv| kv.key()).collect();
    judge.expect("a page", (names, page.more()), (vec![&b"a/3"[..], b"a/2"], true));

    let transaction = || {
        let is_new = Compare::version("t", CompareOp::Equal, 0);
        let then = [TxnOp::put("t", "1", None), TxnOp::get("t", None)];
        Txn::new().when([is_new]).and_then(then).or_else([TxnOp::get("a/1", None)])
    };
    let first = client.txn(transaction()).await?;
    let second = client.txn(transaction()).await?;
    let seen = [&first, &second].map(|answer| (answer.succeeded(), answer.op_responses().len()));
    judge.expect("a transaction, twice", seen, [(true, 2), (false, 1)]);
    let deleted = client.delete("a/", Some(DeleteOptions::new().with_prefix())).await?;
    judge.expect("a prefix deleted", deleted.deleted(), 3);

    let future = client.get("a", Some(GetOptions::new().with_revision(1_000_000))).await;
    let text = "etcdserver: mvcc: required revision is a future revision";
    judge.expect("a future revision", status_of(future), status("OutOfRange", text));
    // By default, tonic refuses to decode a message of more than 4 MiB.
    for key in ["large/1", "large/2", "large/3", "large/4", "large/5"] {
        client.put(key, vec![0; 1 << 20], None).await?;
    }
    let large = client.get("large/", Some(GetOptions::new().with_prefix())).await;
    let (code, _) = status_of(large);
    judge.expect("an answer of 5 MiB is too much for the library", &*code, "OutOfRange");
    let large = client.get("large/1", None).await?;
    judge.expect("a value of 1 MiB", large.kvs().first().map(|kv| kv.value().len()), Some(1 << 20));
    Ok(())
}

/// The next events of a watch as text, and the revision of the compaction that ended it, which
/// etcd reports as 0 if there was none. Returns `None` if the stream has closed.
async fn next_response(watch: &mut WatchStream) -> Result<Option<(Vec<String>, i64)>> {
    loop {
        let Some(answer) = watch.message().await? else { return Ok(None) };
        if answer.created() {
            continue;
        }
        let events = answer.events().iter().map(|event| {
            let value = event.kv().map(|kv| String::from_utf8_lossy(kv.value()).into_owned());
            format!("{:?} {}", event.event_type(), value.unwrap_or_default())
        });
        return Ok(Some((events.collect(), answer.compact_revision())));
    }
}

async fn watches(judge: &mut Judge, client: &mut Client) -> Result<()> {
    let first = client.put("w", "1", None).await?.header().map_or(0, |header| header.revision());
    client.delete("w", None).await?;
    let old = || Some(WatchOptions::new().with_start_revision(first));
    let mut watch = client.watch("w", old()).await?;
    let events = vec!["Put 1".to_owned(), "Delete ".to_owned()];
    judge.expect(
        "a watch from an old revision",
        next_response(&mut watch).await?,
        Some((events, 0)),
    );
    client.put("w", "2", None).await?;
    judge.expect(
        "its next event",
        next_response(&mut watch).await?,
        Some((vec!["Put 2".to_owned()], 0)),
    );
    // The deletion and the second put took one revision each, so this is the latest revision.
    client.compact(first + 2, None).await?;
    let mut lost = client.watch("w", old()).await?;
    judge.expect(
        "a watch below the compaction",
        next_response(&mut lost).await?,
        Some((Vec::new(), first + 2)),
    );
    Ok(())
}

async fn leases(judge: &mut Judge, client: &mut Client) -> Result<()> {
    let lease = client.lease_grant(2, None).await?.id();
    client.put("l", "", Some(PutOptions::new().with_lease(lease))).await?;
    let (mut keeper, mut answers) = client.lease_keep_alive(lease).await?;
    // These renewals take 3 s, which is longer than the lease would last without them.
    for _ in 0..6 {
        keeper.keep_alive().await?;
        answers.message().await?;
        sleep(Duration::from_millis(500)).await;
    }
    judge.expect("a lease that is kept alive", client.get("l", None).await?.count(), 1);
    client.lease_revoke(lease).await?;
    keeper.keep_alive().await?;
    let end = answers.message().await?.map(|answer| answer.ttl());
    judge.expect("a keep-alive after its end", end, Some(0));
    judge.expect("its key", client.get("l", None).await?.count(), 0);
    let put = client.put("l", "", Some(PutOptions::new().with_lease(lease))).await;
    let text = "etcdserver: requested lease not found";
    judge.expect("a put with it", status_of(put), status("NotFound", text));
    Ok(())
}

async fn locks(judge: &mut Judge, client: &mut Client) -> Result<()> {
    let lock = client.lock("jobs", None).await?;
    let short = client.lease_grant(2, None).await?.id();
    client.unlock(lock.key()).await?;
    // Nobody unlocks this time, so the next call acquires the lock when the short lease expires.
    let held = client.lock("jobs", Some(LockOptions::new().with_lease(short))).await?;
    client.lock("jobs", None).await?;
    // If the first holder's key still exists, the server has granted the lock twice.
    judge.expect("a lock whose holder is gone", client.get(held.key(), None).await?.count(), 0);

    let lease = client.lease_grant(60, None).await?.id();
    let elected = client.campaign("boss", "one", lease).await?;
    let leader = client.leader("boss").await?;
    judge.expect("the leader", leader.kv().map(|kv| kv.value()), Some(&b"one"[..]));
    let key = elected.leader().cloned().unwrap_or_default();
    client.resign(Some(ResignOptions::new().with_leader(key))).await?;
    let text = "election: no leader";
    judge.expect("nobody leads", status_of(client.leader("boss").await), status("Unknown", text));
    Ok(())
}

/// Kills the server with SIGKILL, and checks that the same client finds its data after the restart.
async fn restart(judge: &mut Judge, client: &mut Client, process_file: &str) -> Result<()> {
    client.put("r", "kept", None).await?;
    let mut watch = client.watch("r", None).await?;
    let process = std::fs::read_to_string(process_file).map_err(Error::IoError)?;
    Command::new("kill").args(["-9", process.trim()]).status().map_err(Error::IoError)?;
    judge.expect(
        "a watch when the server is killed",
        next_response(&mut watch).await.is_err(),
        true,
    );
    // The server gets 30 s to come back.
    let mut tries = 0;
    while client.get("r", None).await.is_err() && tries < 300 {
        tries += 1;
        sleep(Duration::from_millis(100)).await;
    }
    let found = client.get("r", None).await?;
    judge.expect("a get afterwards", found.kvs().first().map(|kv| kv.value()), Some(&b"kept"[..]));
    Ok(())
}

/// Tests authentication. This part must come last, because it leaves authentication enabled.
async fn users(judge: &mut Judge, client: &mut Client, endpoint: &str) -> Result<()> {
    client.user_add("root", "secret", None).await?;
    client.role_add("root").await?;
    client.user_grant_role("root", "root").await?;
    client.auth_enable().await?;
    let text = "etcdserver: user name is empty";
    judge.expect("nobody", status_of(client.get("r", None).await), status("InvalidArgument", text));
    let known = |password| Some(ConnectOptions::new().with_user("root", password));
    let text = "etcdserver: authentication failed, invalid user ID or password";
    let refused = status_of(Client::connect([endpoint], known("wrong")).await);
    judge.expect("a wrong password", refused, status("InvalidArgument", text));
    let mut root = Client::connect([endpoint], known("secret")).await?;
    judge.expect("a user", root.get("r", None).await?.count(), 1);
    // The server must be started with a lifetime of tokens that is shorter than this.
    sleep(Duration::from_secs(5)).await;
    let text = "etcdserver: invalid auth token";
    let expired = status_of(root.get("r", None).await);
    judge.expect("a token that has expired", expired, status("Unauthenticated", text));
    root.refresh_token().await?;
    judge.expect("a new login", root.get("r", None).await?.count(), 1);
    Ok(())
}
