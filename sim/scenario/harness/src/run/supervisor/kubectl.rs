//! Stands in for the queries with which scripts wait for a control plane. There is no API server,
//! so the answers follow from the state of the host's etcd alone.

use detsim_record::MemberIndex;

use crate::run::runner::Runner;

/// The exit code and the output of a command line, if it is one of `kubectl` or `crictl`. The run
/// then has an omission, because the tool is not simulated.
pub fn answer(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    line: &str,
) -> Option<(u8, &'static str)> {
    let tool = ["kubectl", "crictl"].into_iter().find(|tool| line.starts_with(tool))?;
    let has = |words: &[&str]| line.split_whitespace().any(|word| words.contains(&word));
    runner.omissions.add(
        detsim_record::OmissionKind::IdleApp,
        &tool,
        "is not simulated, so its output was derived from the state of etcd alone",
    );
    Some(match tool {
        "crictl" if has(&["ps", "pods"]) && !runner.cluster[member].is_up() => (0, ""),
        "crictl" if has(&["ps", "pods"]) => {
            (0, if has(&["-q", "--quiet"]) { "etcd" } else { "etcd Running" })
        }
        "kubectl" if has(&["get", "cluster-info", "wait"]) => {
            if runner.world.status(member).ready {
                (0, "etcd 1/1 Ready Running")
            } else {
                (1, "The connection to the server was refused")
            }
        }
        _ => (1, "This command is not available in the sandbox."),
    })
}
