//! Process metrics and variables, as Prometheus client libraries and Go programs report them
//! (contract-api.md, sections 8.3 and 8.5).

use std::fs;

use detcd_os::usage::{cpu_time, resident_bytes, virtual_bytes};
use detcd_wire::client::MetricsRequest;
use detcd_wire::node::Page;
use rustix::param::clock_ticks_per_second;
use rustix::process::{Resource, getrlimit};

use crate::telemetry::metered;

/// The process's part of the response to a metrics request.
pub fn process_metrics(request: MetricsRequest) -> String {
    match request {
        MetricsRequest::Metrics => metrics(),
        MetricsRequest::Variables => variables(),
        MetricsRequest::CommandLine => arguments().join("\0"),
        // A profile takes time, so `Sockets` hands it to a thread and never calls this for it.
        MetricsRequest::Profile(_) => String::new(),
    }
}

/// The limit in effect. As in Go, the largest number stands for none.
fn soft_limit(resource: Resource) -> u64 {
    getrlimit(resource).current.unwrap_or(u64::MAX)
}

fn arguments() -> Vec<String> {
    std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect()
}

/// The process's expvar lines. Go's allocator statistics have no equivalent here.
fn variables() -> String {
    let files = soft_limit(Resource::Nofile);
    let arguments = serde_json::Value::from(arguments());
    format!("\"cmdline\": {arguments},\n\"file_descriptor_limit\": {files},\n")
}

/// Disk metrics, and the process metrics that the OS provides.
fn metrics() -> String {
    let mut page = Page::default();
    metered::write(&mut page);
    if let Some(bytes) = resident_bytes("self") {
        page.gauge("process_resident_memory_bytes", "Resident memory.", bytes);
    }
    if let Some(bytes) = virtual_bytes("self") {
        page.gauge("process_virtual_memory_bytes", "Mapped address space.", bytes);
    }
    let limit = soft_limit(Resource::As);
    page.gauge("process_virtual_memory_max_bytes", "The limit on address space.", limit);
    if let Ok(open) = fs::read_dir("/proc/self/fd") {
        let count = open.count();
        page.gauge("process_open_fds", "Open file descriptors.", count);
        page.gauge("os_fd_used", "Open file descriptors.", count);
    }
    let limit = soft_limit(Resource::Nofile);
    page.gauge("process_max_fds", "The limit on file descriptors.", limit);
    page.gauge("os_fd_limit", "The limit on file descriptors.", limit);
    if let Some(time) = cpu_time("self") {
        page.counter("process_cpu_seconds_total", "User and system time.", time.as_secs_f64());
    }
    if let Some(seconds) = start_time() {
        page.gauge("process_start_time_seconds", "Unix time of the start.", seconds);
    }
    page.text
}

/// The process start time, in seconds since the Unix epoch.
fn start_time() -> Option<u64> {
    let system = fs::read_to_string("/proc/stat").ok()?;
    let boot: u64 = system.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()?;
    let own = fs::read_to_string("/proc/self/stat").ok()?;
    // The name may contain spaces; the start time in ticks since boot is the 20th field after it.
    let ticks: u64 = own.rsplit(") ").next()?.split(' ').nth(19)?.parse().ok()?;
    Some(boot + ticks / clock_ticks_per_second())
}
