//! Compares the readers of units, Compose files and manifests with systemd, Compose and Kubernetes.
//!
//! Each seed gives a variation of a sound file. We must read it as the real tool does, or report
//! that we do not understand it. Our patches must then make exactly the intended difference to
//! the real tool. `DETSIM_VARIATIONS=FIRST..LAST` chooses other seeds.
//!
//! The constructs come from the tools' manuals, and the oracles share no code with the readers.
//! Only `ours` calls the crate. What only a kubelet, a controller or a container engine does is
//! marked as "read, not run", with its source.

#![cfg(target_os = "linux")]

mod compare;
mod compose;
mod kubernetes;
mod ours;
mod patches;
mod reading;
mod systemd;
mod variation;

#[test]
#[ignore = "needs systemd, Compose and Kubernetes: .ci/full deployment-tools"]
fn units_are_read_as_systemd_reads_them() {
    compare::run("systemd", systemd::CONSTRUCTS, &systemd::Systemd::new(), 1..=700);
}

#[test]
#[ignore = "needs systemd, Compose and Kubernetes: .ci/full deployment-tools"]
fn services_are_read_as_compose_reads_them() {
    compare::run("Compose", compose::CONSTRUCTS, &compose::Compose, 1..=480);
}

#[test]
#[ignore = "needs systemd, Compose and Kubernetes: .ci/full deployment-tools"]
fn manifests_are_read_as_kubernetes_reads_them() {
    compare::run("Kubernetes", kubernetes::CONSTRUCTS, &kubernetes::Kubernetes::start(), 1..=260);
}
