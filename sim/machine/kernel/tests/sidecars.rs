//! Tests what two processes on one machine share, and what each has for itself.

use std::time::Duration;

use detsim_kernel::disk::{File, OperationKind};
use detsim_kernel::net::LinkQuality;
use detsim_kernel::{CrashPoint, Event, HostId, Settings, Side};

type Kernel = detsim_kernel::Kernel<(), ()>;

const SERVER: HostId = HostId(0);
const SIDECAR: HostId = HostId(1);
const REMOTE: HostId = HostId(2);

fn kernel(seed: u64) -> Kernel {
    let mut kernel = Kernel::new(Settings::new(seed));
    let hosts = ["server", "sidecar", "remote"].map(|it| kernel.add_host(it, |_| LinkQuality::LAN));
    kernel.make_sidecar(SIDECAR, SERVER);
    hosts.into_iter().for_each(|host| kernel.spawn(host));
    kernel
}

fn events(kernel: &mut Kernel, seconds: u64) -> Vec<(HostId, Event<(), ()>)> {
    let until = kernel.now() + Duration::from_secs(seconds);
    std::iter::from_fn(|| kernel.next(until)).collect()
}

/// Begins to write a new file, without a sync.
fn write(kernel: &mut Kernel, host: HostId, path: &str) -> File {
    assert!(kernel.begin_io(host, 0));
    let mut file = kernel.disk(host).mount().create(path).expect("the disk works");
    file.write_at(0, b"data").expect("the disk works");
    kernel.end_io(host, 0);
    file
}

#[test]
fn a_kill_leaves_the_files_and_operations_of_the_other_process_alone() {
    for (killed, other) in [(SERVER, SIDECAR), (SIDECAR, SERVER)] {
        let mut kernel = kernel(1);
        write(&mut kernel, killed, "a");
        let file = write(&mut kernel, other, "b");
        kernel.kill(killed);
        assert_eq!(events(&mut kernel, 1), [(other, Event::DiskDone(0))]);
        assert_eq!(file.len().unwrap(), 4);
        assert_eq!(kernel.disk(killed).read_file("b").unwrap(), b"data");
    }
}

#[test]
fn a_crash_point_counts_its_own_operations_and_a_power_loss_ends_both() {
    for (cuts_power, left) in [(false, vec![SERVER]), (true, Vec::new())] {
        let mut kernel = kernel(1);
        let kinds = &[OperationKind::Write];
        let side = Side::Within;
        kernel.set_crash_point(
            SIDECAR,
            Some(CrashPoint { kinds, count: 1, side, cuts_power, names_only: false }),
        );
        let file = write(&mut kernel, SERVER, "a");
        assert_eq!(events(&mut kernel, 1), [(SERVER, Event::DiskDone(0))]);
        write(&mut kernel, SIDECAR, "b");
        assert_eq!(events(&mut kernel, 1), [(SIDECAR, Event::Crashed)]);
        assert_eq!((kernel.processes_with(SERVER), file.len().is_err()), (left, cuts_power));
    }
}

#[test]
fn a_hung_disk_holds_both_until_it_recovers() {
    let mut kernel = kernel(1);
    write(&mut kernel, SIDECAR, "a");
    kernel.hang_disk(SERVER);
    assert_eq!(events(&mut kernel, 1), []);
    kernel.recover_disk(SERVER);
    assert!(events(&mut kernel, 1).contains(&(SIDECAR, Event::DiskDone(0))));
}

#[test]
fn a_sidecar_is_behind_the_links_of_its_machine() {
    let mut kernel = kernel(1);
    kernel.listen(REMOTE, "remote:1", 0).unwrap();
    kernel.cut(SERVER, REMOTE);
    let socket = kernel.connect(SIDECAR, "remote:1".to_owned(), 0);
    assert_eq!(events(&mut kernel, 2), []);
    kernel.kill(SERVER);
    kernel.heal(SERVER, REMOTE);
    assert!(events(&mut kernel, 5).contains(&(SIDECAR, Event::Writable(socket))));
    assert_eq!(kernel.addresses(SIDECAR), kernel.addresses(SERVER));
}

#[test]
fn an_unsynced_write_is_safe_only_once_it_is_written_back() {
    let survives = |seed, seconds| {
        let mut kernel = kernel(seed);
        kernel.disk(SERVER).enable_journal();
        kernel.disk(SERVER).enable_write_back();
        write(&mut kernel, SIDECAR, "a");
        events(&mut kernel, seconds);
        kernel.power_off(SERVER);
        kernel.disk(SERVER).read_file("a").unwrap() == b"data"
    };
    assert!((0..20).all(|seed| survives(seed, 36)));
    assert!((0..20).any(|seed| !survives(seed, 34)));
}
