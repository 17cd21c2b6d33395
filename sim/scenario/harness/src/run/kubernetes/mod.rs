//! Follows the objects of Kubernetes during a run, for the statements that test a controller.

mod expected;
mod reference;
mod scope;
mod stand_ins;

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_language::Script;
use detsim_record::kubernetes::{ApiRequest, Difference, Fields, Flaw, Object};
use detsim_record::{Deviation, DeviationKind, OpId, Time, words};

pub use self::expected::Expected;
pub(crate) use self::expected::describe;
pub use self::reference::{Learned, Reference, WithoutFaults};
use self::scope::Scope;
pub(crate) use self::stand_ins::tend;
use super::runner::Runner;
use crate::faults::interception;
use crate::stop::Stop;

/// A controller triggers itself if it writes one object this often, each time within `LOOP_GAP`. The
/// usual rate limit of a client is 5 to 20 requests a second.
const LOOP_WRITES: u32 = 150;
const LOOP_GAP: Duration = Duration::from_millis(500);
/// Creations do not name their object. So this many times as many of them are needed.
const LOOP_CREATIONS_FACTOR: u32 = 7;

/// What a run knows of Kubernetes.
#[derive(Debug, Default)]
pub(crate) struct Kubernetes {
    pub reference: Reference,
    scope: Scope,
    /// The last read of all objects, with its time, and the objects in it that are compared.
    read: Option<(OpId, Time)>,
    objects: Vec<Object>,
    /// Those objects at the last `expect reconciled`.
    reconciled: Vec<Object>,
    /// Whether an object may have changed since the last read.
    pub is_outdated: bool,
    pub last_write: Time,
    /// The longest duration of a Lease by which controllers elect a leader.
    pub lease: Duration,
    /// For each object, the number of writes that have followed each other closely, and the times of
    /// the first and the last of them.
    bursts: BTreeMap<String, (u32, Time, Time)>,
}

impl Kubernetes {
    pub fn new(script: &Script) -> Kubernetes {
        Kubernetes { scope: Scope::of(script), ..Kubernetes::default() }
    }

    /// The fields of each object that a comparison would look at.
    pub fn compared_fields(&self) -> Vec<(String, Fields)> {
        self.objects.iter().map(|object| (object.name(), self.scope.fields(object))).collect()
    }

    pub fn differences(&self, expected: &Expected) -> Vec<Difference> {
        expected.differences(&self.scope, &self.objects, &self.reconciled)
    }

    /// Notes that the controller has finished a step. Returns the read that shows the result.
    pub fn note_reconciled(&mut self) -> OpId {
        self.reconciled.clone_from(&self.objects);
        self.read.expect("the stand-ins have read the objects").0
    }
}

/// Notes a request that the API server has answered. Ends the run if a controller writes without end,
/// because simulating that would take minutes.
pub(crate) fn note_answered(runner: &mut Runner<'_>, request: &ApiRequest) -> Result<(), Stop> {
    if request.kind() != "write" || !request.has_succeeded() {
        return Ok(());
    }
    let (now, state) = (runner.world.now(), &mut runner.kubernetes);
    (state.is_outdated, state.last_write) = (true, now);
    let host = runner.cluster.index_of(&request.user).ok();
    let Some(host) = host.filter(|host| runner.cluster[*host].is_controller()) else {
        return Ok(());
    };
    let (count, first, last) = state.bursts.entry(request.object.clone()).or_default();
    if now.since(*last) > LOOP_GAP {
        (*count, *first) = (0, now);
    }
    (*count, *last) = (*count + 1, now);
    let most = LOOP_WRITES * if request.name().is_some() { 1 } else { LOOP_CREATIONS_FACTOR };
    if *count < most || runner.app_calls.has_stormed {
        return Ok(());
    }
    if runner.cluster.is_intercepted && runner.cluster.faults.need_healing() {
        // This may end with the fault. If it does harm, the objects will show that.
        *count = 0;
        let mut control = runner.control();
        interception::end(&mut control)?;
        let what = format!("the interception ends early, because {} keeps writing", request.user);
        control.nemesis_event(vec![host], what);
        return Ok(());
    }
    runner.app_calls.has_stormed = true;
    let time = words::duration(now.since(*first).as_nanos() as u64);
    let what = format!(
        "{} sent `{} {}` {count} times in {time}",
        request.user, request.verb, request.object
    );
    let mut writes = runner.history.api_writes().into_iter().rev();
    let last = writes.find_map(|write| write.version.filter(|_| write.request == Some(request)));
    let object = |object| Difference { flaw: Flaw::Outdated, object, fields: Vec::new() };
    runner.execution.deviations.push(Deviation {
        apps: vec![host],
        detail: Some(request.resource().to_owned()),
        objects: Vec::from_iter(last.map(|version| object(version.object().name()))),
        ..Deviation::new(now, DeviationKind::EndlessWrites, what)
    });
    Err(Stop::Failed)
}
