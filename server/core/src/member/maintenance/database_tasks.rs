//! Requests that concern the whole database: defragmentation, and the hash over all buckets. Both
//! see everything that was applied before (contract-cluster.md, sections 8.4 and 8.6).

use std::collections::BTreeMap;

use crate::api::{CallError, Response};
use crate::config::Config;
use crate::id::RequestId;
use crate::member::io::Outputs;
use crate::member::part::{Action, Facts};
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::storage::database::{DatabaseAnswer, DatabaseTask, DatabaseTaskId};

/// A task that the database worker has not finished.
#[derive(Debug)]
struct Running {
    task: DatabaseTask,
    /// `None` once the client has canceled.
    client: Option<RequestId>,
}

/// The running tasks and their waiting clients.
#[derive(Debug, Default)]
pub struct DatabaseTasks {
    running: BTreeMap<DatabaseTaskId, Running>,
    /// The ID of the last task.
    last_id: u64,
    /// The feature gate `StopGRPCServiceOnDefrag`.
    stops_grpc: bool,
}

impl DatabaseTasks {
    pub fn new(config: &Config) -> DatabaseTasks {
        DatabaseTasks { stops_grpc: config.stop_grpc_service_on_defrag, ..DatabaseTasks::default() }
    }

    /// Whether the database is being copied: nothing is applied meanwhile.
    pub fn is_defragmenting(&self) -> bool {
        self.running.values().any(|running| running.task == DatabaseTask::Defragment)
    }

    /// Drops a task's waiter. The task keeps running.
    pub fn forget(&mut self, id: DatabaseTaskId) {
        if let Some(running) = self.running.get_mut(&id) {
            running.client = None;
        }
    }

    /// Forgets all tasks when the member stops, and returns the clients that waited for them.
    pub fn take_waiters(&mut self) -> Vec<RequestId> {
        let running = std::mem::take(&mut self.running);
        running.into_values().filter_map(|running| running.client).collect()
    }

    /// Begins a task for a client.
    pub fn start(&mut self, request: RequestId, task: DatabaseTask, out: &mut Outputs) -> Action {
        if task == DatabaseTask::Defragment {
            out.log(LogLine::info("starting defragment"));
            if self.stops_grpc {
                let line = health_line(Level::Warn, "NOT_SERVING");
                out.log(line.with("reason", "defrag is active"));
            }
        }
        self.last_id += 1;
        let id = DatabaseTaskId(self.last_id);
        self.running.insert(id, Running { task, client: Some(request) });
        Action::Database(request, id, task)
    }

    /// Handles a finished task.
    pub fn done(
        &mut self,
        id: DatabaseTaskId,
        answer: DatabaseAnswer,
        facts: &Facts,
        out: &mut Outputs,
    ) -> Option<Action> {
        let Running { task, client } = self.running.remove(&id).expect("a task finishes once");
        let result = match answer {
            DatabaseAnswer::Defragmented(_) => {
                assert_eq!(task, DatabaseTask::Defragment, "an answer is of its task's kind");
                out.log(LogLine::info("finished defragment"));
                Ok(Response::Defragment(pb::DefragmentResponse::default()))
            }
            DatabaseAnswer::Hash(hash) => {
                assert_eq!(task, DatabaseTask::Hash, "an answer is of its task's kind");
                let header = Some(facts.header());
                Ok(Response::Hash(pb::HashResponse { header, hash }))
            }
            DatabaseAnswer::Failed(error) => {
                let text = match task {
                    DatabaseTask::Defragment => "failed to defragment",
                    DatabaseTask::Hash => "failed to hash the whole database",
                };
                out.log(LogLine::warn(text).with("error", &*error));
                Err(CallError::Disk(error))
            }
        };
        if self.stops_grpc && task == DatabaseTask::Defragment && self.is_grpc_serving() {
            out.log(health_line(Level::Info, "SERVING"));
        }
        client.map(|id| match result {
            Ok(response) => Action::Reply(id, Ok(response)),
            Err(error) => Action::Fail(id, error),
        })
    }

    /// See `Member::is_grpc_serving`.
    pub fn is_grpc_serving(&self) -> bool {
        !self.stops_grpc || !self.is_defragmenting()
    }
}

fn health_line(level: Level, status: &str) -> LogLine {
    LogLine::new(level, "grpc service status changed").with("service", "").with("status", status)
}
