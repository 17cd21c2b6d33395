//! Reads a project with `docker-compose config`, which needs no engine.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::reading::{
    Holder, IMAGE, Mount, Oracle, Reading, answer, command, in_image, items, text,
};

pub const CONSTRUCTS: &str = include_str!("constructs.txt");

pub struct Compose;

impl Oracle for Compose {
    /// Compose finds the file itself, and with it the override file, as `docker compose up` does.
    fn read(&self, root: &Path, _given: &Path) -> Result<Vec<Reading>, String> {
        let printed = answer(
            command("docker-compose")
                .current_dir(root)
                .env("HOME", root)
                .env("DOCKER_HOST", format!("unix://{}/no-engine", root.display()))
                .args(["config", "--format", "json"]),
        )?;
        // The output is a Compose file again, so each `$` in it is doubled.
        let project: Value =
            serde_json::from_str(&printed.replace("$$", "$")).expect("Compose prints JSON");
        let services = project["services"].as_object().into_iter().flat_map(|all| all.values());
        let members = services.filter(|service| service["image"] == IMAGE && !is_client(service));
        let members: Vec<Reading> =
            members.map(|service| member(service, &project)).collect::<Result<_, _>>()?;
        if members.is_empty() { Err("no service runs etcd".into()) } else { Ok(members) }
    }
}

fn words(list: &Value) -> Vec<String> {
    items(list).iter().map(|word| text(word).to_owned()).collect()
}

fn is_client(service: &Value) -> bool {
    words(&service["command"]).first().is_some_and(|program| program == "etcdctl")
}

fn member(service: &Value, project: &Value) -> Result<Reading, String> {
    let (entrypoint, command) = (words(&service["entrypoint"]), words(&service["command"]));
    let (arguments, working_dir) = in_image(entrypoint, command, &service["working_dir"])?;
    let variables = service["environment"].as_object().into_iter().flatten();
    let variables = variables.map(|(name, value)| (name.clone(), text(value).to_owned())).collect();
    let mounts = mounts(service, project);
    Reading::of_process(&arguments, variables, &working_dir, &mounts, restart(service)?)
}

/// Read, not run: `getRestartPolicy` in Compose's `pkg/compose/create.go`, and
/// `ValidateRestartPolicy` in Moby's `api/types/container/hostconfig.go`.
fn restart(service: &Value) -> Result<&'static str, String> {
    let policy = service["deploy"]["restart_policy"]["condition"].as_str();
    match policy.unwrap_or(text(&service["restart"])).split(':').next().unwrap_or_default() {
        "" | "no" | "none" => Ok("no"),
        "always" | "unless-stopped" | "any" => Ok("always"),
        "on-failure" => Ok("on-failure"),
        other => Err(format!("the engine has no restart policy {other:?}")),
    }
}

/// Read, not run: `buildContainerVolumes` in Compose's `pkg/compose/create.go`. The options of a
/// volume are arguments of mount(2), by Moby's `volume/local/local_unix.go`.
fn mounts(service: &Value, project: &Value) -> Vec<Mount> {
    let volumes = items(&service["volumes"]).iter().map(|volume| {
        let source = text(&volume["source"]);
        let within = PathBuf::from(text(&volume["volume"]["subpath"]));
        let options = &project["volumes"][source]["driver_opts"];
        let holder = match text(&volume["type"]) {
            "bind" => Holder::Host(source.into()),
            "tmpfs" => Holder::Memory,
            _ if source.is_empty() => Holder::Scratch,
            _ if options["type"] == "tmpfs" => Holder::Memory,
            _ if options["o"] == "bind" => {
                Holder::Host(Path::new(text(&options["device"])).join(within))
            }
            _ => Holder::Named(source.to_owned(), within),
        };
        let is_read_only = volume["read_only"] == true;
        Mount { target: text(&volume["target"]).into(), holder, is_read_only }
    });
    let in_memory = items(&service["tmpfs"]).iter().map(|setting| Mount {
        target: text(setting).split(':').next().unwrap_or_default().into(),
        holder: Holder::Memory,
        is_read_only: false,
    });
    let is_read_only = service["read_only"] == true;
    let own_files = Mount { target: "/".into(), holder: Holder::Nothing, is_read_only };
    volumes.chain(in_memory).chain([own_files]).collect()
}
