//! The part of a profile that `--kubernetes` and `--apply` describe: Kubernetes' own programs, and the
//! user's steps.

use std::collections::BTreeSet;
use std::path::Path;

use detsim::language::value::quoted;
use detsim::swarm::apps::APPLY;

use super::Apps;
use crate::engine::Usage;

const BUILT_IN: &str = "built-in";
const MANAGER: &str = "kube-controller-manager";
/// The built-in controllers that need neither nodes nor a cloud.
const CONTROLLERS: &str = "--controllers=cronjob,deployment,endpoint,endpointslice,garbagecollector,job,\
    namespace,pv-protection,pvc-protection,replicaset,statefulset";

/// Whether a word of `--without` is about Kubernetes, and names no nemesis. Kinds begin with a capital.
pub fn is_own(word: &str) -> bool {
    word == BUILT_IN || word.starts_with(char::is_uppercase)
}

/// The value of `cmd=` for a program in a directory.
fn command(directory: &Path, program: &str, arguments: &[&str]) -> String {
    let program = directory.join(program).display().to_string();
    quoted(&detsim_outcomes::command::line([&[&*program], arguments].concat()))
}

/// The lines that declare etcd, the API server, and the built-in controllers if the `directory` has them.
/// No fault aims at etcd, so one member is enough.
pub fn cluster(apps: &Apps, directory: &Path) -> String {
    let api = command(directory, "kube-apiserver", &[]);
    let mut text = format!("\ncluster n1\napp api cmd={api} kubernetes restart=1s");
    let ignored = Vec::from_iter(
        apps.without.iter().map(String::as_str).filter(|it| is_own(it) && *it != BUILT_IN),
    );
    if !ignored.is_empty() {
        text += &format!(" ignore={}", quoted(&ignored.join(",")));
    }
    let is_unwanted = apps.without.iter().any(|word| word == BUILT_IN)
        || apps.commands.iter().any(|command| command.contains(MANAGER));
    if directory.join(MANAGER).exists() && !is_unwanted {
        let flags = [
            "--kubeconfig=/etc/kubernetes/config",
            "--secure-port=0",
            "--leader-elect=false",
            CONTROLLERS,
        ];
        text += &format!(
            "\napp manager cmd={} {BUILT_IN} restart=1s",
            command(directory, MANAGER, &flags)
        );
    }
    text + "\n"
}

/// Adds the manifests at a path, and in all directories below it, in the order of their names.
fn add_manifests(path: &Path, files: &mut Vec<String>) -> Result<(), Usage> {
    let failed = |error: std::io::Error| Usage(format!("--apply: {}: {error}", path.display()));
    if !path.metadata().map_err(failed)?.is_dir() {
        files.push(path.display().to_string());
        return Ok(());
    }
    let entries = path.read_dir().map_err(failed)?.map(|entry| Ok(entry?.path()));
    for path in entries.collect::<Result<BTreeSet<_>, _>>().map_err(failed)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // These files configure Kustomize, and are no objects for the API server.
        let is_object =
            !name.starts_with("kustomization.") && !name.starts_with("kustomizeconfig.");
        if path.is_dir()
            || (is_object && [".yaml", ".yml", ".json"].iter().any(|end| name.ends_with(end)))
        {
            add_manifests(&path, files)?;
        }
    }
    Ok(())
}

/// The lines that declare a kubectl for each of the user's steps.
pub fn steps(steps: &[String], directory: &Path) -> Result<String, Usage> {
    let mut text = String::new();
    for (step, number) in steps.iter().zip(1..) {
        let (verb, paths): (&[&str], _) = match step.strip_prefix("delete=") {
            Some(_) if number == 1 => {
                return Err(Usage("--apply: the first step cannot delete".to_owned()));
            }
            Some(paths) => (&["delete", "--wait=false", "--ignore-not-found"], paths),
            None => (&["apply", "--server-side", "--force-conflicts", "--validate=false"], step),
        };
        let mut files = Vec::new();
        paths.split(',').try_for_each(|path| add_manifests(Path::new(path), &mut files))?;
        if files.is_empty() {
            return Err(Usage(format!(
                "--apply: {paths} has no manifest that ends in .yaml, .yml or .json"
            )));
        }
        let (files, name) =
            (files.join(","), if number == 1 { APPLY.to_owned() } else { format!("step{number}") });
        let command = command(directory, "kubectl", &[verb, &["-f", &files]].concat());
        text += &format!("app {name} cmd={command} files={} step\n", quoted(&files));
    }
    Ok(text)
}
