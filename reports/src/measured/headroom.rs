//! Says how far a load can grow, and what ends that.

use detsim_measure::benchmark::Unit;
use detsim_measure::headroom::{Headroom, Row};
use detsim_measure::saturation::Saturation;
use serde_json::{Value, json};

use super::{causes, rounded, show};
use crate::render::table::Table;

/// The largest quota that etcd's documentation suggests.
const QUOTA_ADVISED_MAX: u64 = 8_000_000_000;

fn megabytes(bytes: u64) -> u64 {
    bytes >> 20
}

/// The limit as a noun phrase.
fn limit(headroom: &Headroom) -> String {
    let kind = if headroom.kind == "write" { "writes" } else { "requests" };
    format!("a p99 of {} for {kind}", show(Unit::Time, headroom.limit.as_nanos() as f64))
}

/// The number of nodes that a row allows, if the load is that of Kubernetes.
fn nodes(headroom: &Headroom, row: &Row) -> Option<f64> {
    Some(rounded(headroom.size?.nodes as f64 * headroom.factor(row)?))
}

/// Names the resource that ends a row, and the change that would help most.
fn cause(row: &Row) -> Option<String> {
    causes::bottleneck(&row.broken.as_ref()?.0)
}

/// The headroom of the healthy cluster, and a sentence for each disturbance that leaves less.
pub(super) fn sentences(headroom: &Headroom) -> Vec<String> {
    let (normal, others) = headroom.rows.split_first().expect("the healthy cluster has a row");
    let limit = limit(headroom);
    let amount = |row: &Row| {
        let times = format!("{} times this load", rounded(headroom.factor(row)?));
        Some(nodes(headroom, row).map_or(times.clone(), |it| format!("{it} nodes, or {times},")))
    };
    let mut sentences = vec![match (&normal.found, amount(normal)) {
        (Err(why), _) => format!("The headroom is unknown. {why}"),
        (_, Some(amount)) => format!("This cluster carries about {amount} within {limit}."),
        (_, None) => format!("This cluster has no headroom: the load itself breaks {limit}."),
    }];
    match (&normal.found, headroom.size) {
        (Ok(Saturation::Above(_)), Some(size)) => sentences.push(format!(
            "The limit is the database, which has about {}MB now and a quota of {}MB. More nodes need {}.",
            megabytes(size.database_bytes),
            megabytes(size.quota_bytes),
            match size.quota_bytes {
                ..QUOTA_ADVISED_MAX => "a larger `quota-backend-bytes`",
                _ => "less data, because etcd advises against a larger quota",
            }
        )),
        _ => sentences.extend(cause(normal).map(|it| format!("At that limit: {it}"))),
    }
    if let Some(size) = headroom.size.filter(|_| headroom.factor(normal) > Some(2.0)) {
        sentences.push(format!(
            "That many nodes were tried only as requests. Backups, defragmentations and restarts were tried \
             with today's {}MB, and will take longer.",
            megabytes(size.database_bytes)
        ));
    }
    for row in
        others.iter().filter(|row| row.found.is_err() || row.sustained() < normal.sustained())
    {
        let what = match (&row.found, amount(row), &row.broken) {
            (Err(why), ..) => format!("the headroom is unknown. {why}"),
            (_, Some(amount), _) => format!("it carries about {}.", amount.trim_end_matches(',')),
            (_, None, broken) => {
                let p99 = broken.as_ref().map_or(f64::INFINITY, |(_, p99_ns)| *p99_ns);
                format!("the load itself breaks the limit (p99: {}).", show(Unit::Time, p99))
            }
        };
        let lead = if row.condition.starts_with("one") { "With " } else { "" };
        let phrase = format!("{lead}{}", row.condition);
        sentences.push(format!("{}{}, {what}", phrase[..1].to_uppercase(), &phrase[1..]));
    }
    sentences
}

/// Compares the headroom of two healthy clusters, if both have some.
pub(super) fn compared(pair: [&Headroom; 2]) -> Option<String> {
    let [a, b] = pair.map(|it| match nodes(it, &it.rows[0]) {
        Some(nodes) => Some(format!("{nodes} nodes")),
        None => Some(show(Unit::Rate, it.rows[0].sustained()? as f64)),
    });
    Some(format!("A carries about {}, and B about {}.", a?, b?))
}

/// What the search has left out.
pub fn note(headroom: &Headroom) -> String {
    let zone = headroom.leader_zone.iter().map(|zone| format!(" The leader was in zone {zone}."));
    format!(
        "The headroom is from short runs with one seed, and is up to 15% too low. They raise the \
         rate of requests, but keep the database's size, so a larger cluster has longer backups, \
         defragmentations and lists.{}",
        String::from_iter(zone)
    )
}

/// A table with a row for each condition.
pub(super) fn table(headroom: Option<&Headroom>) -> Table {
    let mut table = Table::new(["headroom"]).numbers([
        "factor",
        "holds at",
        "with p99",
        "breaks at",
        "with p99",
    ]);
    let Some(headroom) = headroom else { return table };
    let or_dash = |unit, value: Option<f64>| value.map_or("-".to_owned(), |it| show(unit, it));
    for row in &headroom.rows {
        let breaks = match row.found {
            Ok(Saturation::Below(rate) | Saturation::Between { overloading: rate, .. }) => {
                Some(rate)
            }
            _ => None,
        };
        let holds = row.sustained();
        let cells = [
            headroom.factor(row).map_or("-".to_owned(), |it| rounded(it).to_string()),
            or_dash(Unit::Rate, holds.map(|it| it as f64)),
            or_dash(Unit::Time, holds.and(row.held_ns)),
            or_dash(Unit::Rate, breaks.map(|it| it as f64)),
            or_dash(Unit::Time, breaks.and(row.broken.as_ref()).map(|(_, p99_ns)| *p99_ns)),
        ];
        table.labelled_row(row.condition, cells);
    }
    table
}

/// The headroom as JSON. A factor is `null` if the load itself breaks the limit, or if `error` is set.
pub(super) fn json(headroom: &Headroom) -> Value {
    let rows = headroom.rows.iter().map(|row| {
        json!({
            "condition": row.condition,
            "factor": headroom.factor(row),
            "nodes": nodes(headroom, row),
            "cause": cause(row),
            "error": row.found.as_ref().err(),
        })
    });
    json!({"limit_ns": headroom.limit.as_nanos() as u64, "conditions": Value::from_iter(rows)})
}
