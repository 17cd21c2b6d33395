//! Tests of node behavior that cannot be observed from outside a `detcd` process.

use detcd::config::flags::parse;
use detcd::storage::backend::Cause;
use detcd::storage::database::SnapshotTask;
use detcd::time::{Monotonic, Wall};

use super::*;
use crate::ids;

#[test]
fn connection_numbers_wrap_around_and_skip_those_in_use() {
    let mut node = Node::new(parse(&[]).unwrap());
    let accept =
        |node: &mut Node| [Port::Peers, Port::Clients(PortRole::All)].map(|port| node.accept(port));
    assert_eq!(accept(&mut node), [1, ids::CONNECTIONS + 1]);
    (node.wire.peers.last_number, node.wire.clients.last_number) =
        (ids::CONNECTIONS - 1, 2 * ids::CONNECTIONS - 1);
    assert_eq!(accept(&mut node), [2, ids::CONNECTIONS]);
    assert_eq!(accept(&mut node), [3, ids::CONNECTIONS + 2]);
}

#[test]
fn no_job_follows_one_that_failed() {
    let now = Now { monotonic: Monotonic::from_nanos(1), wall: Wall::from_unix_nanos(1) };
    let starts_job = |node: &mut Node| {
        node.core.queues.disk.snapshot(SnapshotTask::Purge);
        node.step(now);
        node.take_actions().iter().any(|action| matches!(action, NodeAction::Log(_)))
    };
    let mut node = Node::new(parse(&[]).unwrap());
    node.opened(Ok(DiskImage::default()), [0; 32], now);
    assert!(starts_job(&mut node));
    let source = std::io::ErrorKind::StorageFull.into();
    let cause = Cause::Io { operation: "write", path: "wal".to_owned(), source };
    let failure = Failure { message: "failed", exit_code: 1, cause, location: None };
    node.log_done(Err(failure), Duration::ZERO);
    assert!(!starts_job(&mut node));
}
