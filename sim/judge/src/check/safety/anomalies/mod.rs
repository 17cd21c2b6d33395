//! Transactional anomalies: dependency cycles, and reads of uncommitted values.
//!
//! Every operation on keys is treated as a transaction. etcd identifies a key's versions by
//! revision, so write-write (ww), write-read (wr) and read-write (rw) dependencies are known
//! exactly. Together with process order and real-time order they must be acyclic. The shortest
//! cycle of each strongly connected component is reported under the name of its anomaly.
//!
//! Not checked: versions that were neither read nor acknowledged; the absence of keys that may have
//! been deleted; the recency of serializable and historical reads.

mod graph;
mod nodes;
mod order;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use detsim_record::{Blob, CheckReport, ClientId, History, Moment, Operation};
use detsim_record::{Rule, words};

use self::graph::{EdgeReason, Graph, Kinds, OutEdge};
use self::nodes::{Read, Vertex, nodes, version_name};
use self::order::Order;
use self::versions::{Versions, versions};
use crate::check::Checker;
use crate::check::obligations;
use crate::check::report::{Evidence, Report};
use crate::check::support::completion::is_one_cluster;
use crate::check::support::describe;
use crate::check::support::steps::{DeletableKeys, is_recorded};
use crate::model::Span;

const DATA: Kinds = Kinds::WW.and(Kinds::WR);

/// Kinds of cycles, the simplest first: the name, the edges besides anti-dependencies, and how many
/// anti-dependencies.
const LEVELS: [(Rule, Kinds, AntiDependencies); 12] = [
    (Rule::G0, Kinds::WW, AntiDependencies::None),
    (Rule::G1c, DATA, AntiDependencies::None),
    (Rule::GSingle, DATA, AntiDependencies::One),
    (Rule::G2Item, DATA, AntiDependencies::Several),
    (Rule::G0Process, Kinds::WW.and(Kinds::PROCESS), AntiDependencies::None),
    (Rule::G1cProcess, DATA.and(Kinds::PROCESS), AntiDependencies::None),
    (Rule::GSingleProcess, DATA.and(Kinds::PROCESS), AntiDependencies::One),
    (Rule::G2ItemProcess, DATA.and(Kinds::PROCESS), AntiDependencies::Several),
    (Rule::G0Realtime, Kinds::WW.and(Kinds::REAL_TIME), AntiDependencies::None),
    (Rule::G1cRealtime, DATA.and(Kinds::REAL_TIME), AntiDependencies::None),
    (Rule::GSingleRealtime, DATA.and(Kinds::REAL_TIME), AntiDependencies::One),
    (Rule::G2ItemRealtime, Kinds::ALL, AntiDependencies::Several),
];

/// How many anti-dependencies a cycle has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AntiDependencies {
    None,
    One,
    Several,
}

/// Checks every operation on keys.
pub(in crate::check) fn check(history: &History) -> CheckReport {
    let mut report = Report::new(Checker::Anomalies);
    if !is_one_cluster(history) {
        report.not_checked("dependency cycles: replies come from several clusters");
        return report.finish();
    }
    if !is_recorded(history) {
        report.not_checked("dependency cycles: the history does not record all revisions");
        return report.finish();
    }
    let mut violations = Vec::new();
    let mut nodes = nodes(history, &mut violations);
    let mortal = DeletableKeys::of(history);
    let versions = versions(history, &mut nodes, &mortal, &mut violations);
    for violation in violations {
        report.violation(violation);
    }
    let immortal: BTreeSet<&Blob> =
        versions.keys().copied().filter(|key| !mortal.holds(key)).collect();
    let lost = lost_updates(&nodes, &immortal, &mut report);
    let absences = absences(&nodes, &versions, &immortal);
    let dependencies = Dependencies { nodes: &nodes, versions: &versions, immortal, absences };
    let order = Order::of(&dependencies);
    if !order.is_consistent() {
        cycles(&dependencies, &lost, &mut report);
    }
    match order.inconclusive() {
        0 => {}
        inconclusive => report.not_checked(format!(
            "reads of absent keys ({inconclusive}): they may have been deleted at an unknown time"
        )),
    }
    let known = nodes.iter().filter(|node| node.is_known()).count();
    report.checked(
        obligations::DEPENDENCIES,
        known,
        &format!("operations with {}", words::counted(order.dependencies(), "dependencies")),
    );
    let orphans = versions.values().flatten().filter(|(_, version)| version.writer.is_none());
    match orphans.count() {
        0 => {}
        orphans => report.not_checked(format!(
            "which operation wrote some key versions ({orphans}): the history is ambiguous"
        )),
    }
    report.finish()
}

/// Reports and returns pairs of operations that read the same version of a key and both wrote it.
fn lost_updates(
    nodes: &[Vertex<'_>],
    immortal: &BTreeSet<&Blob>,
    report: &mut Report,
) -> Vec<BTreeSet<usize>> {
    let mut updates: BTreeMap<(&Blob, i64), Vec<(i64, usize)>> = BTreeMap::new();
    for (index, node) in nodes.iter().enumerate() {
        for write in node.writes.iter().filter(|write| !write.is_delete) {
            if let Some(read) = node.reads.iter().find(|read| read.key == write.key) {
                let of_version = updates.entry((write.key, read.version)).or_default();
                of_version.push((write.version, index));
            }
        }
    }
    let mut pairs = Vec::new();
    for ((key, read), mut writers) in updates {
        // A key may be absent more than once, when it is deleted in between.
        writers.sort_unstable();
        let [(first, a), (second, b), ..] = writers[..] else { continue };
        if a == b || read == 0 && !immortal.contains(key) {
            continue;
        }
        let (one, other) = (nodes[a].operation, nodes[b].operation);
        let text = format!(
            "{} and {} both found {key:?} {} and both changed it; the write at revision {second} \
             overwrote the one at revision {first} without having read it",
            describe::operation(one),
            describe::operation(other),
            version_name(read)
        );
        report.find(Rule::LostUpdate, Evidence::of(&[one, other]), text);
        pairs.push(BTreeSet::from([a, b]));
    }
    pairs
}

/// Enumerates the dependencies between operations without building a graph.
struct Dependencies<'n, 'a> {
    nodes: &'n [Vertex<'a>],
    versions: &'n Versions<'a>,
    immortal: BTreeSet<&'a Blob>,
    /// Keys that scans did not see.
    absences: Vec<(usize, &'a Blob)>,
}

impl<'a> Dependencies<'_, 'a> {
    /// Calls `visit(from, to, reason)` for every dependency except real-time order. Returns the
    /// number of inconclusive reads of absent keys.
    fn each(&self, mut visit: impl FnMut(usize, usize, EdgeReason<'a>)) -> usize {
        for (key, of_key) in self.versions {
            let mut before: Option<(i64, usize)> = None;
            for (&second, version) in of_key {
                let Some(to) = version.writer else { continue };
                if let Some((first, from)) = before.replace((second, to)) {
                    visit(from, to, EdgeReason::WriteWrite { key, first, second });
                }
            }
        }
        let mut inconclusive = 0;
        for (index, node) in self.nodes.iter().enumerate() {
            for read in &node.reads {
                match self.is_unclear(read) {
                    true => inconclusive += 1,
                    false => self.depend(index, read.key, read.version, &mut visit),
                }
            }
        }
        for (index, key) in &self.absences {
            self.depend(*index, key, 0, &mut visit);
        }
        let mut last: BTreeMap<ClientId, usize> = BTreeMap::new();
        for (index, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_known()) {
            let Operation { client, invoked, .. } = node.operation;
            if let Some(&before) = last.get(client)
                && node.is_current
                && self.nodes[before].operation.completed <= *invoked
            {
                visit(before, index, EdgeReason::Process);
            }
            if node.is_over {
                last.insert(*client, index);
            }
        }
        inconclusive
    }

    /// The reader comes after the version's writer, and before that of the next one.
    fn depend(
        &self,
        reader: usize,
        key: &'a Blob,
        version: i64,
        visit: &mut impl FnMut(usize, usize, EdgeReason<'a>),
    ) {
        let Some(of_key) = self.versions.get(key) else { return };
        if let Some(writer) = of_key.get(&version).and_then(|version| version.writer) {
            visit(writer, reader, EdgeReason::WriteRead { key, version });
        }
        let later = of_key.range((Bound::Excluded(version), Bound::Unbounded));
        let next = later.filter_map(|(at, version)| Some((*at, version.writer?))).next();
        if let Some((next, writer)) = next {
            visit(reader, writer, EdgeReason::ReadWrite { key, read: version, version: next });
        }
    }

    /// Whether a read found a key absent that may have been deleted earlier.
    fn is_unclear(&self, read: &Read<'a>) -> bool {
        read.version == 0
            && self.versions.contains_key(read.key)
            && !self.immortal.contains(read.key)
    }

    /// Completion time and index of each answered operation.
    fn returned(&self) -> Vec<(Moment, usize)> {
        let over = self.nodes.iter().enumerate().filter(|(_, node)| node.is_over);
        let known = over.filter(|(_, node)| node.is_known());
        known.map(|(index, node)| (node.operation.completion(), index)).collect()
    }

    /// Invocation time and index of each operation that must respect real-time order.
    fn invoked(&self) -> Vec<(Moment, usize)> {
        let current = self.nodes.iter().enumerate().filter(|(_, node)| node.is_current);
        let known = current.filter(|(_, node)| node.is_known());
        known.map(|(index, node)| (node.operation.invocation(), index)).collect()
    }
}

/// Keys missing from each scan: all that existed at the scan's revision, and the first one created
/// after it.
fn absences<'a>(
    nodes: &[Vertex<'a>],
    versions: &Versions<'a>,
    immortal: &BTreeSet<&'a Blob>,
) -> Vec<(usize, &'a Blob)> {
    let by_creation = |span: Span<'_>| {
        let keys = span.bounds().into_iter().flat_map(|it| immortal.range::<Blob, _>(it));
        let mut keys = Vec::from_iter(
            keys.filter_map(|key| Some((*versions[key].first_key_value()?.0, *key))),
        );
        keys.sort_unstable();
        keys
    };
    let mut spans = BTreeMap::new();
    let mut absences = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        for scan in &node.scans {
            let (start, end) = (&scan.range.key, &scan.range.range_end);
            let keys =
                spans.entry((start, end)).or_insert_with(|| by_creation(Span::new(start, end)));
            let is_own = |key: &Blob| node.writes.iter().any(|write| write.key == key);
            let missing =
                keys.iter().filter(|(_, key)| !scan.present.contains(key) && !is_own(key));
            for (at, key) in missing {
                absences.push((index, *key));
                if *at > scan.revision {
                    break;
                }
            }
        }
    }
    absences
}

/// Reports the shortest cycle of every strongly connected component.
fn cycles(dependencies: &Dependencies<'_, '_>, lost: &[BTreeSet<usize>], report: &mut Report) {
    let mut graph = Graph::new(dependencies.nodes.len());
    dependencies.each(|from, to, why| graph.add(from, to, why));
    graph.order(&dependencies.returned(), &dependencies.invoked());
    for component in graph.components(&graph.nodes(), Kinds::ALL) {
        if let Some((rule, cycle)) = shortest(&graph, &component) {
            let members: BTreeSet<usize> = cycle.iter().map(|edge| edge.from).collect();
            if !lost.iter().any(|pair| members.is_subset(pair)) {
                report_cycle(dependencies.nodes, rule, &cycle, report);
            }
        }
    }
}

/// The shortest cycle of a component. Ties go to the simplest kind.
fn shortest<'a>(graph: &Graph<'a>, component: &[usize]) -> Option<(Rule, Vec<OutEdge<'a>>)> {
    let mut best: Option<(Rule, Vec<OutEdge<'_>>)> = None;
    for (rule, kinds, anti) in LEVELS {
        let all = if anti == AntiDependencies::None { kinds } else { kinds.and(Kinds::RW) };
        for part in graph.components(component, all) {
            let cycle = match anti {
                AntiDependencies::None | AntiDependencies::Several => graph.cycle(&part, all),
                AntiDependencies::One => graph.cycle_with_one_rw(&part, kinds),
            };
            if let Some(cycle) = cycle
                && best.as_ref().is_none_or(|(_, best)| cycle.len() < best.len())
            {
                best = Some((rule, cycle));
            }
        }
    }
    best
}

fn report_cycle(nodes: &[Vertex<'_>], rule: Rule, cycle: &[OutEdge<'_>], report: &mut Report) {
    let operation = |index: usize| nodes[index].operation;
    let steps = cycle.iter().enumerate().map(|(at, edge)| {
        let to = operation(cycle[(at + 1) % cycle.len()].from);
        let (from, to) = (describe::operation(operation(edge.from)), to);
        match edge.why {
            EdgeReason::WriteWrite { key, first, second } => format!(
                "{from} wrote {key:?} at revision {first}, before op {} wrote it at revision \
                 {second} (ww)",
                to.id.0
            ),
            EdgeReason::WriteRead { key, version } => format!(
                "{from} wrote {key:?} at revision {version}, which op {} read (wr)",
                to.id.0
            ),
            EdgeReason::ReadWrite { key, read, version } => format!(
                "{from} found {key:?} {}, so it came before op {} wrote it at revision {version} \
                 (rw)",
                version_name(read),
                to.id.0
            ),
            EdgeReason::Process => {
                format!("{from} returned before its client invoked op {} (process)", to.id.0)
            }
            EdgeReason::RealTime => format!(
                "{from} returned {} before op {} was invoked (real time)",
                words::duration(to.invoked.0.saturating_sub(operation(edge.from).completed.0)),
                to.id.0
            ),
        }
    });
    let steps: Vec<String> = steps.collect();
    let text = format!("dependency cycle: {}", steps.join("; "));
    let operations: Vec<&Operation> = cycle.iter().map(|edge| operation(edge.from)).collect();
    report.find(rule, Evidence::of(&operations), text);
}
