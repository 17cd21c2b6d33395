//! Tests that stored records, plans, bundles and baselines open whole.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::Path;

use detsim::Json;
use detsim_jobs::engine::bundle::Bundle;
use detsim_jobs::engine::{Context, library};
use detsim_outcomes::formats::baseline::read_baseline;
use detsim_record::RunRecord;
use detsim_reports::measured::bench::Report;
use serde_json::json;

use super::losses::{Dropped, Losses};
use super::{Release, compressed_tar, items, json, json_file, text};

const DROPPED_FROM_RECORDS: &[Dropped] = &[
    (
        ".history.lists",
        "0.2.0 named the keys of `workload append` for a checker. No checker needs them any more, \
         and the plan still has them",
    ),
    (
        ".internals.transitions[].operations",
        "0.2.0 counted the disk operations of a job to choose where to branch a run, and sweeps \
         no longer branch",
    ),
];

/// A stored plan as it is written today. Those of the first two formats have no other former name
/// than `cut`.
fn upgraded(release: &Release, plan: &str) -> String {
    if release.format >= 3 {
        return plan.to_owned();
    }
    plan.replace(" cut ", " partition ").replace("\ncut ", "\npartition ") + "option lenient\n"
}

#[test]
fn records_keep_every_operation_and_event() {
    let mut losses = Losses::default();
    for release in Release::all("records") {
        for file in release.files("runs", "json") {
            let source = file.display().to_string();
            let stored = fs::read_to_string(&file).unwrap();
            let record = RunRecord::from_json(&stored).expect(&source);
            let mut stored = json(&stored);
            stored["plan"] = json!(upgraded(&release, stored["plan"].as_str().unwrap()));
            losses.compare(&source, &stored, &json(&record.to_json()));
        }
        let busy = json_file(&release.path("runs/busy.json"));
        for (list, least) in [("operations", 100), ("watched", 20), ("incidents", 10)] {
            assert!(items(&busy["history"][list]).len() >= least, "too few {list} to compare");
        }
    }
    losses.assert_only(DROPPED_FROM_RECORDS);
}

#[test]
fn plans_keep_every_statement() {
    for release in Release::all("plans") {
        for file in release.files("runs", "plan") {
            let (source, stored) = (file.display().to_string(), fs::read_to_string(file).unwrap());
            let (loaded, _) =
                library::parse(&source, &source, &stored, Context::default().registry).unwrap();
            assert_eq!(loaded.text(), upgraded(&release, &stored), "{source}");
        }
    }
}

/// The files of a bundle, by name.
pub(super) fn entries(bundle: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut entries = BTreeMap::new();
    for entry in compressed_tar(bundle).entries().unwrap() {
        let mut entry = entry.unwrap();
        let bytes = entries.entry(text(&entry.path_bytes())).or_default();
        entry.read_to_end(bytes).unwrap();
    }
    entries
}

#[test]
fn bundles_keep_every_file() {
    let mut losses = Losses::default();
    for release in Release::all("bundles") {
        let mut carried = 0;
        for file in release.files("runs", "bundle") {
            let source = file.display().to_string();
            let mut stored = entries(&file);
            let manifest = json(&text(&stored.remove("manifest.json").unwrap()));
            let bundle = Bundle::read(&file, Context::default().registry).unwrap();
            // The test of records compares this one, which is also stored beside the bundle.
            let record = fs::read_to_string(file.with_extension("json")).unwrap();
            assert!(stored["run.json"] == record.as_bytes(), "{source}");
            assert!(bundle.record == RunRecord::from_json(&record).unwrap(), "{source}");
            losses.compare(&source, &manifest, &json!(bundle.manifest()));
            // Unpacking a bundle of etcd needs that etcd.
            if !items(&manifest["servers"]).is_empty() {
                continue;
            }
            let output = release.workdir.run(&["replay", &source, "--yes"]);
            for (name, bytes) in &stored {
                let unpacked = fs::read(release.path("detsim-out/replay/latest").join(name));
                assert!(unpacked.is_ok_and(|it| it == *bytes), "{name} of {source}: {output:?}");
                carried += usize::from(name.starts_with("files/"));
            }
        }
        assert!(carried > 0, "no bundle of {} carries a file", release.name);
    }
    losses.assert_only(&[]);
}

#[test]
fn baselines_keep_every_figure() {
    let mut losses = Losses::default();
    for release in Release::all("baselines") {
        for file in ["baseline.json", "variants.json", "alerts.json"] {
            let stored = release.workdir.read(file);
            let report = Report { subjects: read_baseline(&stored).unwrap(), ..Report::default() };
            // The medians are computed again from the runs. `comparisons` are those of the command
            // that wrote the file, and no part of a baseline.
            let [stored, loaded] = [stored, report.json()].map(|it| json(&it)["subjects"].take());
            assert!(items(&stored[0]["runs"]).len() > 1, "{file} has too few runs to compare");
            losses.compare(&format!("{file} of {}", release.name), &stored, &loaded);
        }
    }
    losses.assert_only(&[]);
}
