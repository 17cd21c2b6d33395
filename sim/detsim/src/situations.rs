//! Finds the situations that the applications of a run have met. An application is a user's program
//! that runs next to the cluster. A [`Situation`] is a difficulty that a client of etcd must cope
//! with, such as a lost answer or a pause that outlasts its lease.
//!
//! This module reads what happened, and not what a nemesis intended, so a fault that missed its aim
//! does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use detsim_record::{
    App, Call, FaultKind, History, Internals, LastingFault, MemberIndex, Observed, Operation,
    Outcome, Situation, Time,
};
use detsim_spec::errors::error_of;
use detsim_spec::outcomes::INVALID_TOKEN;
use detsim_spec::watches::watches_of;

/// A member is stale if it lacks a revision that a client has known for this long.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// Records the situations that some application of a run has met, and the applications that
/// have met none besides `AnyFault`. An application without a host, or that never ran, is skipped.
pub(crate) fn note_situations(record: &mut Observed) {
    let Observed { history, internals, .. } = &*record;
    if history.apps.is_empty() {
        return;
    }
    let mut all = BTreeSet::new();
    let mut unreached = Vec::new();
    let election_lease = history.election_lease();
    for app in &history.apps {
        let Some(host) = app.host else { continue };
        // The API server and kubectl only serve the test.
        let is_kubectl = history.api_requests_of(app).any(|(_, request)| request.is_from_kubectl);
        let has_run = history.facts().processes.starts(host).next().is_some();
        if is_kubectl
            || app.is_helper
            || !has_run
            || history.api_server().is_some_and(|server| server.host == app.host)
        {
            continue;
        }
        let subject = Subject { history, internals, app, host, election_lease };
        let situations = Vec::from_iter(Situation::ALL.iter().copied().filter(|situation| {
            subject.has_met_in_kubernetes(*situation) || subject.has_met(*situation)
        }));
        if situations.iter().all(|situation| *situation == Situation::AnyFault) {
            unreached.push(history.app_name(app).to_owned());
        }
        all.extend(situations);
    }
    record.situations = all.into_iter().collect();
    record.unreached_apps = unreached;
}

/// How long a fault lasts, compared with the TTL of an application's lease.
#[derive(PartialEq)]
enum FaultLength {
    /// The application has no lease, does not run, or has no renewal that the fault must delay.
    Harmless,
    WithinTtl,
    BeyondTtl,
}

/// An application, and the run in which it may have met a situation.
struct Subject<'a> {
    history: &'a History,
    internals: &'a Internals,
    app: &'a App,
    host: MemberIndex,
    /// The result of `History::election_lease`, which is expensive to compute.
    election_lease: Option<Duration>,
}

impl Subject<'_> {
    /// Whether the faults and the calls to etcd show that the application has met a situation.
    fn has_met(&self, situation: Situation) -> bool {
        let Subject { history, app, host, .. } = *self;
        let facts = history.facts();
        let mut calls = history.calls_of(app);
        let mut pauses = facts
            .faults
            .of_kind(FaultKind::Pause)
            .filter(|pause| pause.fault.members.contains(&host));
        match situation {
            Situation::AnyFault => self.has_met_fault() || self.has_met(Situation::OwnRestart),
            Situation::LostAnswer => {
                let committed = BTreeSet::from_iter(
                    self.internals.committed.iter().filter_map(|entry| entry.op),
                );
                calls.any(|operation| {
                    operation.call.is_mutation()
                        && matches!(operation.outcome, Some(Outcome::Unknown(_)))
                        && committed.contains(&operation.id)
                        && self.outlives(operation)
                })
            }
            Situation::ShortPartition => {
                self.isolations(host).any(|cut| self.length_of(cut) == FaultLength::WithinTtl)
            }
            Situation::LongPartition => {
                self.isolations(host).any(|cut| self.length_of(cut) == FaultLength::BeyondTtl)
            }
            Situation::ShortPause => {
                pauses.any(|pause| self.length_of(pause) == FaultLength::WithinTtl)
            }
            Situation::LongPause => {
                pauses.any(|pause| self.length_of(pause) == FaultLength::BeyondTtl)
            }
            Situation::BrokenWatch => watches_of(history, app).iter().any(|watch| {
                !watch.operation.has_succeeded()
                    && watch.is_broken(history)
                    && self.outlives(watch.operation)
            }),
            Situation::CompactedWatch => self.has_compacted_watch(),
            Situation::LeaderlessMember => {
                // Raft draws each election timeout from up to twice the configured one. So an
                // isolated member has surely lost its leader after this long.
                let timeout_max = 2 * Duration::from_millis(history.settings.election_timeout_ms);
                calls.any(|call| {
                    self.isolations(call.member).any(|isolation| {
                        // The call must overlap the rest of the isolation.
                        let leaderless_from = isolation.from.after(timeout_max);
                        leaderless_from.max(call.invoked) < isolation.to.min(call.completed)
                    })
                })
            }
            Situation::StaleMember => self.has_stale_answer(),
            Situation::SilentConnection => facts.faults.all().any(|(at, fault)| {
                fault.kind == FaultKind::HalfOpen
                    && fault.links.iter().any(|(from, to)| {
                        // An end of `None` stands for all clients, which include the application.
                        from.is_none_or(|sender| sender == host)
                            && to.is_some_and(|to| self.is_using(to, at))
                    })
            }),
            Situation::ExpiredToken => self.has_expired_token(),
            Situation::MemberRestart => facts
                .processes
                .downtimes
                .iter()
                .any(|downtime| self.is_using(downtime.host, downtime.from)),
            Situation::OwnRestart => history.imposed_restarts().any(|restart| restart.host == host),
            Situation::Restore => history
                .restored
                .iter()
                .flat_map(|restored| &restored.entered)
                .any(|(_, at)| self.is_running(*at)),
            _ => false,
        }
    }

    /// Whether the audit log of an API server shows that the application has met a situation.
    /// That log does not show what the application received, so this infers it from the partitions
    /// that kept traffic from reaching the application.
    fn has_met_in_kubernetes(&self, situation: Situation) -> bool {
        let Subject { history, app, host, .. } = *self;
        let requests = history.api_requests_of(app);
        if app.intercepted.iter().any(|(_, met)| *met == situation) {
            return true;
        }
        let faults = &history.facts().faults;
        // These are the partitions that cut a link to the application after it began to watch.
        let mut cuts = faults.of_kind(FaultKind::Partition).filter(|cut| {
            cut.fault.links.iter().any(|(_, to)| *to == Some(host))
                && requests.clone().any(|(at, request)| at < cut.from && request.verb == "watch")
        });
        let compactions = history
            .own_operations()
            .filter(|operation| matches!(operation.call, Call::Compact { .. }));
        match situation {
            Situation::LostAnswer => cuts.any(|cut| {
                let mut writes = requests.clone().filter(|(_, request)| request.kind() == "write");
                writes.any(|(at, request)| request.has_succeeded() && cut.is_active(at))
            }),
            Situation::BrokenWatch => cuts.next().is_some(),
            Situation::CompactedWatch => cuts
                .any(|cut| compactions.clone().any(|compaction| cut.is_active(compaction.invoked))),
            // The audit log is not used for the other situations, which only `has_met` finds.
            _ => false,
        }
    }

    /// Whether a fault began, or a member went down, while the application was running.
    fn has_met_fault(&self) -> bool {
        let history = self.history;
        let facts = history.facts();
        let faults = facts.faults.all().filter(|(_, fault)| fault.kind != FaultKind::Operation);
        let stops = facts
            .processes
            .downtimes
            .iter()
            .filter(|downtime| history.app_on(downtime.host).is_none());
        faults.map(|(at, _)| at).chain(stops.map(|stop| stop.from)).any(|at| self.is_running(at))
    }

    /// Whether a call or a watch of the application failed because its token was invalid.
    fn has_expired_token(&self) -> bool {
        let Subject { history, app, .. } = *self;
        let mut cancelled = history
            .watched
            .iter()
            .filter(|watched| watched.message.cancel_reason.contains(INVALID_TOKEN));
        history.calls_of(app).filter_map(error_of).any(|error| error.contains(INVALID_TOKEN))
            || cancelled.any(|watched| app.clients.contains(&history.operation(watched.op).client))
    }

    /// Whether the process that made a call was still running when the call completed.
    fn outlives(&self, call: &Operation) -> bool {
        let process_end =
            self.history.facts().processes.ends(self.host).find(|at| call.invoked <= *at);
        call.completed < process_end.unwrap_or(Time::NEVER)
    }

    fn is_running(&self, at: Time) -> bool {
        self.history.facts().processes.running(at).contains(&self.host)
    }

    /// Whether the application runs at a time, and has sent its latest call to a member or has a
    /// call open there.
    fn is_using(&self, member: MemberIndex, at: Time) -> bool {
        let earlier = self.history.calls_of(self.app).rev().filter(|call| call.invoked <= at);
        self.is_running(at)
            && earlier
                .enumerate()
                .any(|(age, call)| call.member == member && (age == 0 || at <= call.completed))
    }

    /// The partitions in which a host hears from no running member.
    fn isolations(&self, host: MemberIndex) -> impl Iterator<Item = &LastingFault> {
        let facts = self.history.facts();
        facts.faults.of_kind(FaultKind::Partition).filter(move |cut| {
            let mut others = facts.processes.running(cut.from);
            others.retain(|other| *other != host && self.history.app_on(*other).is_none());
            !others.is_empty()
                && others.iter().all(|other| cut.fault.links.contains(&(Some(*other), Some(host))))
        })
    }

    /// Compares a fault with the TTL of the application's lease. Without one, the longest
    /// Kubernetes Lease of a leader election counts.
    fn length_of(&self, fault: &LastingFault) -> FaultLength {
        let lasts = fault.to.since(fault.from);
        match self.history.ttl_of(self.app, fault.from).or(self.election_lease) {
            _ if !self.is_running(fault.from) => FaultLength::Harmless,
            Some(ttl) if lasts > ttl => FaultLength::BeyondTtl,
            // Clients renew a lease after a third of its TTL.
            Some(ttl) if lasts >= ttl / 3 => FaultLength::WithinTtl,
            _ => FaultLength::Harmless,
        }
    }

    /// Whether a watch was told of a compaction, or was open when the application was cut off
    /// during one. The latter counts because an application that reads again, or gives up, never
    /// hears of the compaction.
    fn has_compacted_watch(&self) -> bool {
        let compactions = self.history.operations.iter().filter(|operation| {
            matches!(operation.call, Call::Compact { .. }) && operation.has_succeeded()
        });
        let cuts =
            Vec::from_iter(self.isolations(self.host).filter(|cut| {
                compactions.clone().any(|compaction| cut.is_active(compaction.invoked))
            }));
        watches_of(self.history, self.app).iter().any(|watch| {
            watch.is_compacted()
                || cuts
                    .iter()
                    .any(|cut| (watch.created..=watch.operation.completed).contains(&cut.from))
        })
    }

    /// Whether the application got a revision that had been outdated for `STALE_AFTER` when it made
    /// the call.
    fn has_stale_answer(&self) -> bool {
        let history = self.history;
        let replies = history
            .operations
            .iter()
            .filter(|call| !matches!(call.call, Call::Watch(_)))
            .filter_map(|call| Some((call.completed, call.reply()?.header.revision, call)));
        let created =
            history.watched.iter().filter(|watched| watched.message.created).map(|watched| {
                (watched.at, watched.message.revision, history.operation(watched.op))
            });
        // etcd's revisions begin at 1, so a reply with a lower one says nothing about its member.
        let mut answers =
            Vec::from_iter(replies.chain(created).filter(|(_, revision, _)| *revision > 0));
        answers.sort_by_key(|(at, ..)| *at);
        // Each revision that was once the highest known to any client, and when it became known.
        let mut highest = BTreeMap::<i64, Time>::new();
        for (at, revision, call) in answers {
            // The next higher revision is the one that first made this answer outdated.
            match highest.range((Excluded(revision), Unbounded)).next() {
                Some((_, outdated)) => {
                    let is_own = self.app.clients.contains(&call.client);
                    if is_own && outdated.after(STALE_AFTER) < call.invoked {
                        return true;
                    }
                }
                None => {
                    highest.entry(revision).or_insert(at);
                }
            }
        }
        false
    }
}
