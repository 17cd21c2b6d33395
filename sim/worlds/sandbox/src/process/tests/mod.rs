//! Tests the guest kernel with the programs in `guest.c`.

use std::path::Path;
use std::sync::LazyLock;

use detsim_guest::protocol::Stalls;
use detsim_kernel::Settings;
use detsim_kernel::clock::ClockFault;
use detsim_kernel::disk::Fault;
use detsim_kernel::net::LinkQuality;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Skips a test where guests cannot run, and says so past the capture of its output.
macro_rules! need_sandbox {
    () => {
        if let Err(unavailable) = crate::probe() {
            return scripts::peers::skip(&unavailable.to_string());
        }
    };
}

mod applications;
mod files;

/// Compiles the programs, beside the test's own binary.
fn compile(name: &str, options: &[&str]) -> Option<PathBuf> {
    compile_file("guest.c", name, options)
}

fn compile_file(file: &str, name: &str, options: &[&str]) -> Option<PathBuf> {
    let program = std::env::current_exe().unwrap().with_extension(name);
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/process/tests").join(file);
    let mut cc = std::process::Command::new("cc");
    cc.args(["-w", "-O1", "-fno-omit-frame-pointer", "-pthread", "-o"]).arg(&program).arg(source);
    cc.args(options).arg("-ldl").output().unwrap().status.success().then_some(program)
}

static DYNAMIC: LazyLock<PathBuf> = LazyLock::new(|| compile("dynamic", &[]).unwrap());

#[derive(Default)]
struct Guest {
    process: Option<Process>,
    printed: String,
    stalls: usize,
    refused: Vec<String>,
    end: Option<Report>,
}

struct Hosts {
    kernel: Kernel,
    seed: u64,
    guests: Vec<Guest>,
}

impl Hosts {
    fn new(seed: u64) -> Hosts {
        let mut kernel = Kernel::new(Settings::new(seed));
        kernel.add_host("unused", |_| LinkQuality::LAN);
        Hosts { kernel, seed, guests: vec![Guest::default()] }
    }

    fn start(&mut self, arguments: &str) -> HostId {
        self.start_command(arguments, Command { program: DYNAMIC.clone(), ..Command::default() })
    }

    fn start_command(&mut self, arguments: &str, command: Command) -> HostId {
        let host = self.kernel.add_host(&self.guests.len().to_string(), |_| LinkQuality::LAN);
        self.guests.push(Guest::default());
        self.start_on(host, arguments, command);
        host
    }

    /// Starts the next program of a host, which finds the disk as the last has left it.
    fn start_on(&mut self, host: HostId, arguments: &str, command: Command) {
        let command =
            Command { arguments: arguments.split(' ').map(str::to_owned).collect(), ..command };
        let process = Some(Process::start(&mut self.kernel, host, command, self.seed).unwrap());
        self.guests[host.0] = Guest { process, ..Guest::default() };
    }

    fn notify(&mut self, host: HostId, event: &protocol::Event) {
        self.guests[host.0].process.as_mut().unwrap().notify(&mut self.kernel, event);
    }

    fn pass(&mut self, time: Duration) {
        let until = self.kernel.now() + time;
        while let Some((host, event)) = self.kernel.next(until) {
            let guest = &mut self.guests[host.0];
            let mut reports = Vec::new();
            guest.process.as_mut().unwrap().handle(&mut self.kernel, event, &mut reports);
            for report in reports {
                match report {
                    Report::Printed(_, bytes) => guest.printed += str::from_utf8(&bytes).unwrap(),
                    Report::Stalled(..) => guest.stalls += 1,
                    Report::Refused(what) => guest.refused.push(what),
                    Report::Synced | Report::Traffic(..) | Report::Relayed(..) => {}
                    Report::Exited(_) | Report::Unsupported(..) => {
                        self.kernel.kill(host);
                        guest.end = Some(report);
                    }
                }
            }
        }
    }

    /// What a program has printed when it has ended well.
    fn output(&mut self, host: HostId) -> &str {
        self.pass(10_000 * SECOND);
        let Guest { printed, end, .. } = &self.guests[host.0];
        assert!(matches!(end, Some(Report::Exited(Ending::Code(0)))), "{end:?} after {printed:?}");
        printed
    }
}

fn output(arguments: &str) -> String {
    let mut hosts = Hosts::new(1);
    let host = hosts.start(arguments);
    hosts.output(host).to_owned()
}

/// The output, the trace hash and the memory of threads that race.
fn race(seed: u64, program: &Path, always_traps: bool) -> (String, u64, u64) {
    let mut hosts = Hosts::new(seed);
    let host = hosts.start_command(
        "race",
        Command { program: program.to_owned(), always_traps, ..Command::default() },
    );
    let printed = hosts.output(host).to_owned();
    let memory = hosts.guests[host.0].process.as_mut().unwrap().memory_hash().unwrap();
    (printed, hosts.kernel.hash(), memory)
}

#[test]
fn a_seed_decides_the_order_of_threads_and_all_else_down_to_memory() {
    need_sandbox!();
    let linked_statically = compile("static", &["-static"]);
    for program in [&*DYNAMIC].into_iter().chain(&linked_statically) {
        let one = race(1, program, false);
        let other = race(2, program, false);
        assert_eq!(one, race(1, program, false));
        let [order, other_order] = [&one, &other].map(|it| it.0.split_once(' ').unwrap());
        assert_eq!(order.0.len(), 600);
        assert!(order.0 != other_order.0 && order.1 != other_order.1);
        assert!(one.1 != other.1 && one.2 != other.2);
    }
}

#[test]
fn a_guest_that_is_forked_from_a_checkpoint_runs_as_one_that_was_started() {
    need_sandbox!();
    let count = |checkpoints: Option<Arc<Checkpoints>>, branch_ms: u64| {
        let mut hosts = Hosts::new(1);
        let command = Command { program: DYNAMIC.clone(), checkpoints, ..Command::default() };
        let host = hosts.start_command("counter", command);
        hosts.pass(Duration::from_millis(branch_ms));
        let is_idle = hosts.guests[host.0].process.as_ref().unwrap().describe().is_none();
        hosts.notify(host, &protocol::Event::Seed { seed: branch_ms });
        hosts.pass(SECOND / 10);
        let memory = hosts.guests[host.0].process.as_mut().unwrap().memory_hash();
        (is_idle, (hosts.guests.remove(host.0).printed, hosts.kernel.hash(), memory))
    };
    let checkpoints = Arc::new(Checkpoints::default());
    assert!(!count(Some(checkpoints.clone()), 3_000).0);
    for branch_ms in [2_000, 2_001, 1_500, 2_500, 2_000] {
        let (is_idle, run) = count(Some(checkpoints.clone()), branch_ms);
        assert!(is_idle, "no process runs while the answers are known");
        assert!(run == count(None, branch_ms).1, "from {branch_ms} ms");
    }
    assert!(checkpoints.count() > 1);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn etcds_own_tools_save_and_restore_a_backup_from_a_seed() {
    need_sandbox!();
    let [etcd, etcdctl, etcdutl] = ["etcd", "etcdctl", "etcdutl"].map(scripts::peers::tool);
    let of = |program: &Path| Command { program: program.to_owned(), ..Command::default() };
    let story = |seed| {
        let mut hosts = Hosts::new(seed);
        let serve = |host: HostId| {
            let url = format!("http://10.0.0.{}:2379", host.0);
            let peer = format!("--listen-peer-urls=http://10.0.0.{}:2380", host.0);
            format!(
                "--data-dir=data {peer} --listen-client-urls={url} --advertise-client-urls={url}"
            )
        };
        let run = |hosts: &mut Hosts, host, program: &Path, arguments: String| {
            hosts.start_on(host, &arguments, of(program));
            hosts.pass(3 * SECOND);
            hosts.guests[host.0].printed.clone()
        };
        let [old, new, client] = [(); 3].map(|()| hosts.start_command("version", of(&etcdctl)));
        hosts.pass(SECOND);
        let at = |HostId(host), request: &str| format!("--endpoints=10.0.0.{host}:2379 {request}");
        run(&mut hosts, old, &etcd, serve(old));
        run(&mut hosts, client, &etcdctl, at(old, "put secret saved"));
        run(&mut hosts, new, &etcdctl, at(old, "snapshot save backup.db"));
        run(&mut hosts, client, &etcdctl, at(old, "put secret later"));
        run(&mut hosts, new, &etcdutl, "snapshot restore backup.db --data-dir=data".to_owned());
        run(&mut hosts, new, &etcd, serve(new));
        (run(&mut hosts, client, &etcdctl, at(new, "get secret")), hosts.kernel.hash())
    };
    let one = story(1);
    let other = story(2);
    assert_eq!(one.0, "secret\nsaved\n");
    assert_eq!(one, story(1));
    assert_ne!(one.1, other.1);
}

#[test]
fn keepalive_and_the_user_timeout_end_a_connection_to_a_silent_peer() {
    need_sandbox!();
    for (user_timeout_ms, seconds) in [(0, 7), (10_000, 11)] {
        let mut hosts = Hosts::new(1);
        let server = hosts.start("server");
        hosts.pass(SECOND / 10);
        let client = hosts.start(&format!("probing {user_timeout_ms}"));
        hosts.pass(SECOND / 10);
        hosts.kernel.power_off(server);
        assert_eq!(hosts.output(client), format!("Connection timed out after {seconds} s\n"));
    }
}

#[test]
fn patching_calls_does_not_change_a_run() {
    need_sandbox!();
    assert_eq!(race(3, &DYNAMIC, true), race(3, &DYNAMIC, false));
}

/// Asserts that patches give the same run as traps, on each core. Returns its output.
fn on_each_core(arguments: &str, command: &Command) -> String {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
    let run = |patched| {
        let mut hosts = Hosts::new(1);
        let host = hosts.start_command(arguments, Command { patched, ..command.clone() });
        let printed = hosts.output(host).to_owned();
        let memory = hosts.guests[host.0].process.as_mut().unwrap().memory_hash().unwrap();
        (printed, hosts.kernel.hash(), memory)
    };
    let usual = run(0);
    let allowed = sched_getaffinity(None).unwrap();
    for core in (0..CpuSet::MAX_CPU).filter(|it| allowed.is_set(*it)) {
        let mut only = CpuSet::new();
        only.set(core);
        sched_setaffinity(None, &only).unwrap();
        for patched in [protocol::CPUID, u32::MAX] {
            let program = command.program.display();
            assert_eq!(run(patched), usual, "{program} {arguments} on core {core}");
        }
    }
    sched_setaffinity(None, &allowed).unwrap();
    usual.0
}

#[test]
fn without_the_hosts_traps_a_run_is_the_same_on_every_core() {
    need_sandbox!();
    let of = |program: &Path| Command { program: program.to_owned(), ..Command::default() };
    let stripped = compile("stripped", &["-static", "-s"]);
    for program in [&*DYNAMIC].into_iter().chain(&stripped) {
        on_each_core("race", &of(program));
        assert_eq!(on_each_core("core", &of(program)), "800 a20f a20f\n");
    }
    let library = std::fs::read(compile("library", &["-shared", "-fPIC", "-s"]).unwrap()).unwrap();
    let files = [("guest.so".to_owned(), library.into())].into();
    assert_eq!(on_each_core("library", &Command { files, ..of(&DYNAMIC) }), "800 a20f a20f\n");
    if let Some(etcd) = scripts::peers::compared() {
        on_each_core("--version", &of(&etcd));
    }
}

#[test]
fn a_guest_reads_its_hosts_clocks_and_sleeps_by_them() {
    need_sandbox!();
    let mut hosts = Hosts::new(1);
    let host = hosts.start("sleep");
    hosts.pass(SECOND);
    hosts.kernel.skew_clocks(host, ClockFault::JumpWall { by_ms: -600_000 });
    hosts.kernel.skew_clocks(host, ClockFault::Drift { ppm: -500_000 });
    hosts.pass(7_190 * SECOND);
    assert_eq!(hosts.guests[host.0].printed, "");
    assert_eq!(hosts.output(host), "3600 3000\n");
}

#[test]
fn signals_reach_their_handlers_or_end_the_program() {
    need_sandbox!();
    let mut hosts = Hosts::new(1);
    let host = hosts.start("signals");
    for _ in 0..2 {
        hosts.pass(3 * SECOND + SECOND / 2);
        hosts.notify(host, &protocol::Event::Signal { number: 15 });
    }
    hosts.pass(SECOND);
    assert_eq!(hosts.guests[host.0].printed, "fault at 0x10\nsignal 15\n6 s left\n");
    assert!(matches!(hosts.guests[host.0].end, Some(Report::Exited(Ending::Signal(15)))));
}

#[test]
fn concurrent_appends_do_not_overwrite_each_other() {
    need_sandbox!();
    assert_eq!(output("append"), "200 200 200\n");
}

#[test]
fn mappings_show_writes_and_locks_belong_to_open_files() {
    need_sandbox!();
    let expected = "one two 8195\nResource temporarily unavailable\n\
                    Resource temporarily unavailable\nok\nFile exists\n\
                    Directory not empty\nb 0\ndir 1\n";
    assert_eq!(output("files"), expected);
    assert_eq!(output("private"), "new old own\n");
}

#[test]
fn a_power_loss_takes_only_what_was_not_synced() {
    need_sandbox!();
    let loses = |arguments: &str, seed: u64| {
        let mut hosts = Hosts::new(seed);
        let host = hosts.start(arguments);
        hosts.pass(SECOND / 20);
        hosts.kernel.power_off(host);
        let log = hosts.kernel.disk(host).read_file("log");
        let acknowledged = &hosts.guests[host.0].printed;
        assert!(acknowledged.len() > 10);
        !log.unwrap().starts_with(acknowledged.as_bytes())
    };
    assert!(!(1..10).any(|seed| loses("synced", seed)));
    assert!((1..10).any(|seed| loses("unsynced", seed)));
}

#[test]
fn disk_faults_are_errors_of_calls() {
    need_sandbox!();
    for (fault, error) in
        [(Fault::SyncError, "Input/output error"), (Fault::ReadOnly, "Read-only file system")]
    {
        let mut hosts = Hosts::new(1);
        let host = hosts.start("synced");
        hosts.pass(SECOND / 20);
        hosts.kernel.disk(host).inject(fault);
        assert!(hosts.output(host).ends_with(&format!("x {error}\n")));
    }
}

#[test]
fn the_real_machine_is_out_of_sight() {
    need_sandbox!();
    let expected = "No such file or directory\nNo such file or directory\n";
    assert_eq!(output("outside"), expected);
    if crate::probe().unwrap().to_string() == "fixed-1" {
        assert_eq!(output("features"), "2982203\n");
    }
}

#[test]
fn guests_find_each_other_by_name_and_a_full_window_holds_the_sender_back() {
    need_sandbox!();
    let mut hosts = Hosts::new(1);
    let server = hosts.start("server");
    let address = hosts.kernel.addresses(server)[0];
    hosts.kernel.names().insert("server.test".to_owned(), address.into());
    let clients =
        ["Server.test", "nobody.test", "10.0.0.9"].map(|it| hosts.start(&format!("client {it}")));
    assert_eq!(hosts.output(clients[0]), "13107200 bytes from 10.0.0.2, held back\n");
    assert_eq!(hosts.output(clients[1]), "Name or service not known\n");
    assert_eq!(hosts.output(clients[2]), "Connection refused\n");
}

#[test]
fn stalls_delay_threads() {
    need_sandbox!();
    let mut hosts = Hosts::new(1);
    let [stalled, free] = [(); 2].map(|()| hosts.start("race"));
    let stalls = Stalls { sites_one_in: 1, one_in: 10, longest: 100_000_000, ..Stalls::default() };
    hosts.notify(stalled, &protocol::Event::Stall { stalls });
    hosts.pass(SECOND / 10);
    assert!(hosts.guests[free.0].end.is_some() && hosts.guests[stalled.0].end.is_none());
    hosts.output(stalled);
    assert!((30..120).contains(&hosts.guests[stalled.0].stalls));
}

/// What the sandbox cannot do for a program, and in which function.
fn refusal(program: &Path, arguments: &str) -> String {
    let mut hosts = Hosts::new(1);
    let host = hosts
        .start_command(arguments, Command { program: program.to_owned(), ..Command::default() });
    hosts.pass(SECOND);
    let Some(Report::Unsupported(what, _)) = &hosts.guests[host.0].end else {
        panic!("{arguments} ends with {:?}", hosts.guests[host.0].end)
    };
    what.clone()
}

#[test]
fn a_call_that_the_sandbox_lacks_is_named() {
    need_sandbox!();
    assert_eq!(refusal(&DYNAMIC, "unknown"), "serve the system call `msgget`");
    assert!(
        refusal(&DYNAMIC, "pointer")
            .starts_with("serve the system call `uname` with the bad pointer")
    );
}

#[test]
fn a_thread_that_spins_is_given_up_with_its_function() {
    need_sandbox!();
    let what = refusal(&DYNAMIC, "spin");
    assert!(what.starts_with("preempt a thread that spins"));
    assert!(what.contains("(in spin_for_ever of ") && !what.contains("cpus="), "{what}");
}

#[test]
fn a_program_for_another_machine_or_half_of_one_is_refused() {
    need_sandbox!();
    let mut bytes = std::fs::read(&*DYNAMIC).unwrap();
    let path = DYNAMIC.with_extension("other");
    let why = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        refusal(&path, "race").rsplit_once(": ").unwrap().1.to_owned()
    };
    assert_eq!(why(b"#!/bin/sh\n"), "it is not an ELF executable");
    assert_eq!(why(&bytes[..5000]), "it cannot be mapped");
    bytes[18] = 183;
    assert_eq!(why(&bytes), "it is built for ELF machine 183, and not for x86-64");
}
