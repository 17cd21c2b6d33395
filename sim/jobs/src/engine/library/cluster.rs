//! Turns deployment files, such as a systemd unit or a Kubernetes manifest, into a scenario.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use detsim::language::value::quoted;
use detsim::run::Registry;
use detsim::swarm::Cluster;
use detsim_deployment::{Deployment, RUNNING, Request, Topic};
use detsim_outcomes::nights::Warning;

pub(crate) use super::split::split;
use super::{Form, Loaded, has_deployment_extension};
use crate::engine::paths::{has_script_extension, is_bundle, shown, tidy_path};
use crate::engine::{About, Usage};

/// The prefix of the comments that say what detsim changed or assumed when it read the files.
pub const CAVEAT: &str = "Note: ";

/// The load under which the cluster's performance is measured.
const LOAD: &str = "option accept=unfixed\nworkload kv rate=200/s\nwarm-up 1s\nrun 3s\ncheck all\n";

/// Whether `name` is a deployment file, or several that are separated by commas. Any file counts
/// that is not one of detsim's own: a scenario, plan, record, report or bundle.
pub fn is_deployment(name: &str) -> bool {
    name.split(',').map(Path::new).all(|path| {
        if has_script_extension(path) || !path.is_file() || is_bundle(path) {
            return false;
        }
        // If the file cannot be read, the attempt to load it as a scenario reports why.
        std::fs::File::open(path).is_ok()
            && !is_detsim_file(&String::from_utf8_lossy(&detsim_record::text::head(path)))
    })
}

/// Whether a text looks like a scenario (it has a `cluster` line), an HTML report, or a record.
///
/// The test does not parse the text, so that a scenario with a syntax error is still reported as a
/// scenario. A deployment file that matches by accident is refused when it is loaded as one.
fn is_detsim_file(text: &str) -> bool {
    let mut lines = text.lines().map(|line| line.trim_start_matches(['\u{feff}', ' ', '\t']));
    lines.any(|line| line.starts_with("cluster ") || line.starts_with("<!DOCTYPE"))
        || text.contains("\"plan\":")
        || text.contains("\"trace_hash\":")
}

/// Returns a warning for each deployment file that is in a named directory, but is not named
/// itself. A directory selects only its scenarios, because its other files may describe several
/// clusters.
pub fn ignored(named: &[String]) -> Vec<Warning> {
    // A name that is no readable directory has no files to warn about.
    let entries = named.iter().flat_map(std::fs::read_dir).flatten().flatten();
    let files = BTreeSet::from_iter(entries.map(|entry| tidy_path(&shown(&entry.path()))));
    let is_ignored = |file: &&String| {
        has_deployment_extension(file)
            && named.iter().flat_map(|list| list.split(',')).all(|name| tidy_path(name) != **file)
            && read(Request { files: vec![file.into()], ..Request::default() }).is_ok()
    };
    files
        .iter()
        .filter(is_ignored)
        .map(|file| Warning::UntestedFile { file: file.clone() })
        .collect()
}

/// Reads deployment files. The current time replaces `request.now_s`.
///
/// # Errors
///
/// If a file is missing or malformed, or has a setting whose value only running it would reveal.
#[allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "certificates expire in real time"
)]
pub fn read(request: Request) -> Result<Deployment, Usage> {
    let now_s = std::time::UNIX_EPOCH.elapsed().about("the clock is before 1970")?.as_secs() as i64;
    Deployment::read(&Request { now_s, ..request }).map_err(|error| {
        Usage(format!(
            "{error}\nIf detsim cannot read the files that start your etcd, it can read a running \
             member instead. {RUNNING}"
        ))
    })
}

/// The first reason why runs of a deployment may not stand for the real cluster. They keep their
/// data, whatever the files say.
fn doubt(deployment: &Deployment) -> Option<String> {
    use Topic::{Bootstrap, Data, Everything, FirstStart, Starts};
    let matters = |topic| matches!(topic, Everything | FirstStart | Starts | Bootstrap | Data);
    let guess = deployment.guesses.iter().find(|guess| matters(guess.topic));
    let problem = deployment.problems.iter().find(|it| it.is_fatal && matters(it.topic));
    let loss = deployment.members.iter().find_map(|member| {
        Some(format!("The data of {} {}.", member.name(), member.volatile.as_ref()?.why))
    });
    guess.map(|it| it.what.to_string()).or(problem.map(ToString::to_string)).or(loss)
}

/// The name of the cluster of some files. It does not depend on how their paths were typed.
pub(crate) fn name_of(files: &[PathBuf]) -> String {
    Vec::from_iter(files.iter().map(|file| tidy_path(&file.to_string_lossy()))).join(",")
}

/// Reads comma-separated deployment files. Also returns their name.
///
/// # Errors
///
/// As [`read`].
pub(crate) fn read_named(files: &str) -> Result<(String, Deployment), Usage> {
    let files = Vec::from_iter(files.split(',').map(PathBuf::from));
    let name = name_of(&files);
    let deployment = read(Request { files, ..Request::default() }).about(format!(
        "{name} is not a scenario, so detsim tried to read it as a deployment file"
    ))?;
    Ok((name, deployment))
}

/// The comments that select a deployment's world and release.
pub(super) fn header(deployment: &Deployment) -> Vec<String> {
    let server = deployment.release.iter().map(|release| format!("# Server: etcd {release}"));
    ["# World: sandbox".to_owned()].into_iter().chain(server).collect()
}

/// The [`header`], and a comment for each thing that detsim has changed or assumed.
pub(crate) fn header_with_caveats(deployment: &Deployment) -> Vec<String> {
    let mut lines = header(deployment);
    let guesses = deployment.guesses.iter().map(|guess| guess.what.to_string());
    let caveats = deployment.changes.iter().cloned().chain(guesses);
    lines.extend(caveats.map(|caveat| format!("# {CAVEAT}{}", caveat.replace(['\n', '\r'], " "))));
    lines
}

/// The statements that declare and configure a deployment's members.
pub(crate) fn declarations(deployment: &Deployment) -> Vec<String> {
    let mut lines = vec!["option exact-flags all-endpoints".to_owned()];
    lines.extend(doubt(deployment).map(|why| format!("option doubt={}", quoted(&why))));
    [lines, deployment.configuration()].concat()
}

/// A deployment as a scenario with this name. Each seed generates its own load and faults for the
/// cluster. The `script` of the result is a benchmark of the cluster.
///
/// # Errors
///
/// If the files have a setting that a scenario cannot express.
pub(crate) fn scenario(
    name: &str,
    deployment: &Deployment,
    registry: Registry,
) -> Result<Loaded, Usage> {
    let mut lines = header_with_caveats(deployment);
    lines.extend(declarations(deployment));
    lines.extend(deployment.first_start(deployment.patience()));
    let setup = lines.join("\n");
    let setup_lines = Loaded::composed(name, &setup, registry)?.script.lines.into_iter();
    let cluster = Cluster {
        setup: setup_lines.filter_map(|line| line.statement).collect(),
        members: deployment.members.len(),
        election: deployment.election(),
        recovery: deployment.patience(),
    };
    Ok(Loaded {
        form: Form::Cluster(Arc::new(cluster), Arc::new(deployment.clone())),
        ..Loaded::composed(name, &format!("{setup}\n{LOAD}"), registry)?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_in_a_comma_separated_list_counts_as_named() {
        let directory =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/rehearsals/sound");
        let warns_of_unit = |list: String| {
            let warnings = ignored(&[directory.to_owned(), list]);
            warnings.iter().any(|warning| matches!(warning, Warning::UntestedFile { file } if file.ends_with("/etcd.service")))
        };
        assert!(warns_of_unit("other.env".to_owned()));
        assert!(!warns_of_unit(format!("{directory}/etcd.service,other.env")));
    }
}
