//! Requests that concern the whole database: defragmentation, and the hash over all buckets. Both
//! see everything that was applied before (contract-cluster.md, sections 8.4 and 8.6).

use std::collections::BTreeMap;

use super::pending_requests::WaitReason;
use crate::api::{CallError, Response};
use crate::id::RequestId;
use crate::member::Server;
use crate::member::io::{Output, Outputs};
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::storage::database::{DatabaseAnswer, DatabaseTask, DatabaseTaskId};

/// The running tasks and their waiting clients.
#[derive(Debug, Default)]
pub(in crate::member) struct DatabaseTasks {
    waiting: BTreeMap<DatabaseTaskId, (DatabaseTask, Option<RequestId>)>,
    last: u64,
}

impl DatabaseTasks {
    /// Whether the database is being copied: nothing is applied meanwhile.
    pub(in crate::member) fn is_defragmenting(&self) -> bool {
        self.waiting.values().any(|(task, _)| *task == DatabaseTask::Defragment)
    }

    /// Drops a task's waiter. The task keeps running.
    pub(in crate::member) fn forget(&mut self, id: DatabaseTaskId) {
        if let Some((_, waiter)) = self.waiting.get_mut(&id) {
            *waiter = None;
        }
    }

    /// Removes and returns all waiters.
    pub(in crate::member) fn take_waiters(&mut self) -> Vec<RequestId> {
        let waiting = std::mem::take(&mut self.waiting);
        waiting.into_values().filter_map(|(_, waiter)| waiter).collect()
    }
}

impl Server {
    /// Begins a task for a client.
    pub(super) fn start_task(&mut self, request: RequestId, task: DatabaseTask, out: &mut Outputs) {
        if task == DatabaseTask::Defragment {
            self.log(Level::Info, "starting defragment", out);
            if self.config.stop_grpc_service_on_defrag {
                let line = health_line(Level::Warn, "NOT_SERVING");
                out.push(Output::LogLine(line.with("reason", "defrag is active")));
            }
            self.write_before_copy(out);
        } else {
            self.write_changes(out);
        }
        self.waiting.tasks.last += 1;
        let id = DatabaseTaskId(self.waiting.tasks.last);
        self.waiting.pending_requests.enter(Some(request), WaitReason::Task(id));
        self.waiting.tasks.waiting.insert(id, (task, Some(request)));
        out.push(Output::DatabaseTask { id, task });
    }

    /// Handles a finished task.
    pub(in crate::member) fn task_done(
        &mut self,
        id: DatabaseTaskId,
        answer: DatabaseAnswer,
        out: &mut Outputs,
    ) {
        let (task, waiter) = self.waiting.tasks.waiting.remove(&id).expect("a task finishes once");
        let result = match answer {
            DatabaseAnswer::Defragmented(size) => {
                assert_eq!(task, DatabaseTask::Defragment, "an answer is of its task's kind");
                self.persistence.resized(size);
                self.state.store.defragment();
                self.log(Level::Info, "finished defragment", out);
                Ok(Response::Defragment(pb::DefragmentResponse::default()))
            }
            DatabaseAnswer::Hash(hash) => {
                assert_eq!(task, DatabaseTask::Hash, "an answer is of its task's kind");
                let header = Some(self.header(self.state.store.revision()));
                Ok(Response::Hash(pb::HashResponse { header, hash }))
            }
            DatabaseAnswer::Failed(error) => {
                let text = match task {
                    DatabaseTask::Defragment => "failed to defragment",
                    DatabaseTask::Hash => "failed to hash the whole database",
                };
                out.push(Output::LogLine(LogLine::new(Level::Warn, text).with("error", &*error)));
                Err(CallError::Disk(error))
            }
        };
        let is_stopping = self.config.stop_grpc_service_on_defrag;
        if is_stopping && task == DatabaseTask::Defragment && self.is_grpc_serving() {
            out.push(Output::LogLine(health_line(Level::Info, "SERVING")));
        }
        if let Some(id) = waiter {
            self.answer(id, result, out);
        }
    }

    /// See `Member::is_grpc_serving`.
    pub(in crate::member) fn is_grpc_serving(&self) -> bool {
        !self.config.stop_grpc_service_on_defrag || !self.waiting.tasks.is_defragmenting()
    }
}

fn health_line(level: Level, status: &str) -> LogLine {
    LogLine::new(level, "grpc service status changed").with("service", "").with("status", status)
}
