//! A **sidecar** is an application that runs on the host of a member. This module gives it what an
//! operator's script expects there: the server's tools, `sudo` and `systemctl`.
//!
//! `systemctl` is a small script, which sends its command line over the host's loopback. The
//! listener belongs to the sidecar's own process in the kernel, so it ends with it.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use detsim_hosts::backup::identify;
use detsim_hosts::clients::socket_of;
use detsim_hosts::{Event, Installation, OnKernel, POWER_LOSS, host_of, killed, path};
use detsim_kernel::disk::Disk;
use detsim_kernel::net::SocketId;
use detsim_record::{MemberIndex, Time};
use detsim_world::sidecars::{DataDirectory, Database, Sidecars};
use detsim_world::{AppEvent, CallId, Launch, Program, WorldError};

use super::{WithApps, disks};
use crate::process::{Command, on_loopback};

/// The commands that are forwarded to the runner, which performs them or reports them as
/// unsupported.
const FORWARDED: [&str; 6] = ["kubectl", "crictl", "systemctl", "service", "ssh", "scp"];
/// The token of the sockets on which forwarded commands arrive. It cannot collide with a guest's
/// socket number.
const TOKEN: u32 = u32::MAX;

/// The commands that have no answer yet.
#[derive(Debug, Default)]
pub struct Commands {
    open: BTreeMap<SocketId, Open>,
    /// The ID of the newest command. IDs begin at 1.
    last_id: u64,
}

/// A command that is being received, or waits for its answer.
#[derive(Debug)]
struct Open {
    id: CallId,
    app: MemberIndex,
    received: Vec<u8>,
}

impl Commands {
    /// Forgets the commands of an application whose process has ended.
    pub fn forget(&mut self, app: MemberIndex) {
        self.open.retain(|_, open| open.app != app);
    }
}

/// The loopback address to which a sidecar sends its commands. Each sidecar has its own port. The
/// address and the ports are arbitrary ones that no usual service has.
fn address(app: MemberIndex) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 54), 700 + app.0 as u16)
}

impl<W: OnKernel> WithApps<W> {
    /// Checks that a program and its files exist. A sidecar's commands need not be installed.
    pub(super) fn check_program(&self, program: &Program) -> Result<(), WorldError> {
        let name = program.name.as_str();
        let is_provided = program.on.is_some_and(|member| {
            let tools = self.inner.installation(member).tools;
            name == "sudo" || FORWARDED.contains(&name) || tools.contains_key(name)
        });
        // A command that detsim provides is not in `PATH`. `bash` is checked in its place, so that
        // the program's files are still checked.
        let name = if is_provided { "bash" } else { name }.to_owned();
        self.inputs.check(&Program { name, ..program.clone() })
    }

    /// If the application is a sidecar, adds its member's files and tools, and the scripts for
    /// `sudo` and the forwarded commands.
    pub(super) fn equip_sidecar(&self, app: MemberIndex, command: &mut Command) {
        let Some(member) = self.apps[&app].on else { return };
        let Installation { hostname, files, tools } = self.inner.installation(member);
        // Bash writes the address as `/dev/tcp/IP/PORT`.
        let address = address(app).to_string().replace(':', "/");
        let forward = include_str!("systemctl.sh").replace("ADDRESS", &address);
        let sudo = ("sudo", include_str!("sudo.sh").to_owned());
        for (name, script) in
            FORWARDED.map(|name| (name, forward.clone())).into_iter().chain([sudo])
        {
            command.files.insert(format!("opt/detsim/bin/{name}"), script.into());
        }
        command.files.extend(files);
        command.hostname = Some(hostname);
        let userland = command.userland.get_or_insert_default();
        userland.tools = tools;
        userland.is_sidecar = true;
    }

    /// If the application is a sidecar, opens the port to which it forwards its commands.
    pub(super) fn listen_for_commands(&mut self, app: MemberIndex) {
        if let Some(member) = self.apps[&app].on {
            let at = on_loopback(address(app), host_of(member));
            // If the user's program has taken the address, `systemctl` fails.
            _ = self.testbed_mut().kernel.listen(host_of(app), &at, TOKEN);
        }
    }

    /// Handles an event if it is part of a command, and otherwise returns it.
    pub(super) fn receive_command(&mut self, app: MemberIndex, event: Event) -> Option<Event> {
        let kernel = &mut self.inner.testbed_mut().kernel;
        let commands = &mut self.commands;
        let socket = if let Event::Accepted(new) = event { Some(new) } else { socket_of(&event) };
        let socket = match socket {
            Some(socket) if *kernel.token(socket) == TOKEN => socket,
            _ => return Some(event),
        };
        match event {
            Event::Accepted(_) => {
                commands.last_id += 1;
                let open = Open { id: CallId(commands.last_id), app, received: Vec::new() };
                commands.open.insert(socket, open);
            }
            Event::Bytes(_, bytes) => {
                kernel.consume(socket, bytes.len() as u64);
                // Bytes that arrive for a command that is no longer open are dropped.
                let Open { id, received, .. } = commands.open.get_mut(&socket)?;
                received.extend(bytes);
                if received.ends_with(b"\n") {
                    let line = String::from_utf8_lossy(received).trim_end().to_owned();
                    let event = AppEvent::Commanded(*id, line);
                    // The command may start a member on a database that the script has just
                    // written, so the runner learns of that database first.
                    self.find_databases(app);
                    self.queue_events(app, vec![event]);
                }
            }
            // The socket has become writable, or the script has closed its end. Neither withdraws
            // the command, and `answer` closes the socket.
            _ => {}
        }
        None
    }

    /// Tells the runner of the databases that an application has written, if a sidecar could
    /// restore them.
    pub(super) fn find_databases(&mut self, app: MemberIndex) {
        if self.apps.values().all(|app| app.on.is_none()) {
            return;
        }
        let testbed = self.inner.testbed();
        // The directory of a running member's own database is not searched.
        let in_use = match self.apps[&app].on {
            Some(member) if testbed.has_process(member) => {
                Some(testbed.hosts[member].snap_dir.clone())
            }
            _ => None,
        };
        let disk = testbed.disk(app).clone();
        let found = self.app(app).databases.find_new(&disk, in_use.as_deref());
        let stored = |(path, database)| AppEvent::Stored(format!("/{path}"), Box::new(database));
        self.queue_events(app, found.into_iter().map(stored).collect());
    }

    /// After a crash point has fired in one process, reaps the member and the sidecars on the same
    /// host that the power loss has ended too.
    pub(super) fn reap_powerless(&mut self, crashed: MemberIndex) {
        let member = self.apps.get(&crashed).and_then(|app| app.on).unwrap_or(crashed);
        let sidecars =
            self.apps.iter().filter(|(_, app)| app.on == Some(member) && app.process.is_some());
        let mut ended: Vec<_> = sidecars.map(|(host, _)| *host).collect();
        // Neither test alone finds every process of a member: a member of the loop world has no
        // guest process, and a tool in the sandbox does not make its member count as running.
        if member != crashed
            && (self.inner.status(member).running || self.inner.guest(member).is_some())
        {
            ended.push(member);
        }
        // Only the processes that the kernel no longer has were ended by the power loss.
        ended.retain(|host| !self.testbed().has_process(*host));
        for host in ended {
            self.killed(host, killed(POWER_LOSS));
        }
    }

    /// Gives the running sidecars of a member the current versions of the member's files.
    pub(super) fn update_files(&mut self, member: MemberIndex) {
        let sidecars = self.apps.values_mut().filter(|app| app.on == Some(member));
        for process in sidecars.filter_map(|app| app.process.as_mut()) {
            for (path, content) in self.inner.installation(member).files {
                process.put_file(path, content);
            }
        }
    }

    /// Writes to a host's disk from outside its processes. Returns the virtual time at which the
    /// write completes.
    fn write(
        &mut self,
        host: MemberIndex,
        write: impl FnOnce(&Disk) -> std::io::Result<()>,
    ) -> Result<Time, String> {
        let kernel = &self.testbed().kernel;
        let name = &self.testbed().names[host].0;
        let disk = kernel.disk(host_of(host)).share();
        if disk.is_hung() {
            return Err(format!("the disk of {name} is hung; copy before or after the hang"));
        }
        // The write queues behind the operations that the disk has already been given.
        disk.begin(kernel.now().max(disk.issue_time()));
        write(&disk).map_err(|error| format!("writing to the disk of {name} fails: {error}"))?;
        Ok(Time(disk.completion().0))
    }
}

impl<W: OnKernel> Sidecars for WithApps<W> {
    fn place(&mut self, app: MemberIndex, member: MemberIndex) {
        self.app(app).on = Some(member);
        let kernel = &mut self.testbed_mut().kernel;
        kernel.make_sidecar(host_of(app), host_of(member));
        // Scripts seldom sync, and rely on Linux to write their backups to the disk after a while.
        kernel.disk(host_of(member)).enable_write_back();
    }

    fn answer(&mut self, command: CallId, code: u8, line: &str) {
        let kernel = &mut self.inner.testbed_mut().kernel;
        for (socket, _) in self.commands.open.extract_if(.., |_, open| open.id == command) {
            kernel.write(socket, format!("{code}:{line}\n").into());
            kernel.close(socket);
        }
    }

    fn data_directory(&self, member: MemberIndex, launch: &Launch) -> Option<DataDirectory> {
        disks::data_directory(self.testbed().disk(member), launch)
    }

    fn saved_database(&self, snapshot: &str) -> Option<Database> {
        match self.testbed().snapshots.get(snapshot) {
            Ok(saved) if !saved.is_imported => identify(&saved.file),
            _ => None,
        }
    }

    fn copy(&mut self, at: &str, from: MemberIndex, to: MemberIndex) -> Result<Time, String> {
        let kernel = &self.testbed().kernel;
        let name = &self.testbed().names[from].0;
        let source = kernel.disk(host_of(from)).clone();
        source
            .metadata(&path(at))
            .map_err(|_| format!("the disk of {name} has no {at}; check the path"))?;
        // A sidecar shares the disk of its member, so the file is there already.
        if kernel.machine(host_of(from)) == kernel.machine(host_of(to)) {
            return Ok(self.testbed().now());
        }
        self.write(to, |disk| disks::copy(&source, disk, &path(at)))
    }

    fn write_file(&mut self, at: &str, text: &str, to: MemberIndex) -> Result<Time, String> {
        self.write(to, |disk| disks::put(disk, &path(at), text.as_bytes()))
    }

    fn read_files(&self, at: &str, host: MemberIndex) -> Vec<(String, String)> {
        let disk = self.testbed().disk(host);
        let inside = disk.names(&path(at)).into_iter().map(|name| format!("{at}/{name}"));
        let read = |file: String| {
            let bytes = disk.read_file(&path(&file)).ok()?;
            Some((file, String::from_utf8_lossy(&bytes).into_owned()))
        };
        inside.chain([at.to_owned()]).filter_map(read).collect()
    }

    fn copy_snapshot(&mut self, at: &str, name: &str, to: MemberIndex) -> Result<Time, String> {
        let file = self.testbed().snapshots.get(name).map_err(|error| error.to_string())?.file;
        self.write(to, |disk| disks::put(disk, &path(at), &file))
    }
}
