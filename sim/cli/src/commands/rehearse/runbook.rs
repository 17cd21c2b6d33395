//! The user's own backup and restore scripts, as applications of the step `runbook`.

use clap::Args;
use detsim::language::apps;
use detsim::language::value::quoted;
use detsim_deployment::Deployment;
use detsim_results::command;

/// The options that name the scripts.
#[derive(Args, Debug)]
pub struct Runbook {
    /// Also rehearse your restore script, with its arguments. It runs as root on every member's
    /// host, and must start etcd with `systemctl`.
    #[arg(long, value_name = "COMMAND", value_parser = script)]
    pub restore_script: Option<String>,
    /// The script that makes its backup, on the first member's host. Default: a new snapshot, as
    /// `snapshot.db` in the folder of --backup-dir.
    #[arg(long, value_name = "COMMAND", value_parser = script, requires = "restore_script")]
    pub backup_script: Option<String>,
    /// The folder on the hosts in which the scripts keep backups. It is copied to all members.
    #[arg(long, value_name = "DIR", default_value = "/var/backups/etcd", value_parser = absolute)]
    #[arg(requires = "restore_script")]
    pub backup_dir: String,
}

fn script(text: &str) -> Result<String, String> {
    let (_, words) = apps::split(text).ok_or("it is empty, or a quote is not closed")?;
    let (program, is_here) = (&words[0], std::path::Path::new(&words[0]).is_file());
    match program.contains('/') {
        true if !is_here => Err(format!("there is no file {program}")),
        false if is_here && text.starts_with(program) => Ok(format!("./{text}")),
        _ => Ok(text.to_owned()),
    }
}

fn absolute(text: &str) -> Result<String, &'static str> {
    text.starts_with('/').then(|| text.to_owned()).ok_or("expected an absolute path")
}

impl Runbook {
    /// The `app` statements of the scripts.
    pub fn apps(&self, deployment: &Deployment) -> Vec<String> {
        let size = deployment.members.len();
        let app = |name: &str, number: usize, script: &str| {
            let command = format!("{} {script}", variables(deployment, number - 1));
            format!("app {name}-n{number} on=n{number} cmd={}", quoted(&command))
        };
        let mut apps = Vec::new();
        if let Some(script) = &self.backup_script {
            let make = quoted(&command::line(["mkdir", "-p", &self.backup_dir]));
            apps.push(format!("app make-backup-dir on=n1 cmd={make} retry=1s"));
            apps.extend([app("backup", 1, script) + " retry=10s", app("backup-again", 1, script)]);
        }
        let restore = self.restore_script.as_deref().unwrap_or_default();
        apps.extend((1..=size).map(|number| app("restore", number, restore) + " retry=1s"));
        apps
    }
}

/// The variables that tell a script on which member it runs, as in etcd's environment file.
fn variables(deployment: &Deployment, index: usize) -> String {
    let member = &deployment.members[index];
    let all = [
        ("NAME", Some(member.name())),
        ("DATA_DIR", member.get("data-dir").map(|it| format!("/{}", it.trim_start_matches('/')))),
        ("INITIAL_ADVERTISE_PEER_URLS", member.get("initial-advertise-peer-urls")),
        ("ADVERTISE_CLIENT_URLS", member.get("advertise-client-urls")),
        ("INITIAL_CLUSTER", Some(deployment.initial_cluster(deployment.members.len()))),
    ];
    let assign = |(name, it): (&str, Option<String>)| {
        Some(format!("ETCD_{name}={}", command::line([&*it?])))
    };
    all.into_iter().filter_map(assign).collect::<Vec<String>>().join(" ")
}
