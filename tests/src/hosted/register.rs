//! A single-register workload, whose history must be linearizable under any fault.

use std::time::Duration;

use detsim::objects::{Access, CellAccess, Effects, End, History, Judgement, Operation, judge};
use detsim::seed::{Draw, Stream};

use super::host::{now, sleep, timeout};

const OPERATIONS: u32 = 150;

/// The search budget: far more than these histories need.
const STEPS_MAX: u64 = 10_000_000;

/// The operation's outcome is unknown.
pub(super) struct Lost;

/// A client's handle to one key on one member.
pub(super) trait Register {
    async fn write(&mut self, value: &str) -> Result<(), Lost>;
    async fn read(&mut self) -> Result<Option<String>, Lost>;
}

/// A history of client operations and their results.
#[derive(Default)]
pub(super) struct ClientHistory {
    pub operations: Vec<Operation>,
    touches: Vec<Vec<CellAccess>>,
}

impl ClientHistory {
    /// Merges in another client's history.
    pub(super) fn join(&mut self, other: ClientHistory) {
        self.operations.extend(other.operations);
        self.touches.extend(other.touches);
    }

    /// How many operations succeeded.
    pub(super) fn done(&self) -> usize {
        self.operations.iter().filter(|operation| operation.end == End::Done).count()
    }

    /// Checks the history for linearizability.
    pub(super) fn check(self) -> Judgement {
        let ClientHistory { operations, touches } = self;
        judge(&History { operations, effects: Effects::States(String::new(), touches) }, STEPS_MAX)
    }
}

/// Runs one client's workload and returns its history.
pub(super) async fn work(
    process: u32,
    mut register: impl Register,
    mut rng: Stream,
) -> ClientHistory {
    let mut history = ClientHistory::default();
    let nanos = || now().monotonic.as_nanos();
    for number in 0..OPERATIONS {
        sleep(Duration::from_millis(rng.below(100))).await;
        let (invoked, limit) = (nanos(), Duration::from_secs(2));
        let (end, access) = if rng.below(2) == 0 {
            let value = format!("{process}.{number}");
            let written = timeout(limit, register.write(&value)).await;
            let end = if let Ok(Ok(())) = written { End::Done } else { End::Unknown };
            (end, Access::Write(value))
        } else {
            match timeout(limit, register.read()).await {
                Ok(Ok(value)) => (End::Done, Access::Read(value.unwrap_or_default())),
                Ok(Err(_)) | Err(_) => (End::Failed, Access::Read(String::new())),
            }
        };
        let returned = if end == End::Unknown { u64::MAX } else { nanos() };
        history.operations.push(Operation {
            process,
            text: format!("{access:?}"),
            location: format!("operation {number}"),
            invoked,
            returned,
            times: (invoked, returned),
            end,
        });
        history.touches.push(vec![CellAccess { key: "key".to_owned(), access, version: None }]);
    }
    history
}
