//! Starts a member's server, with a command line that is adapted to this machine.

use std::path::{Path, PathBuf};

use detsim_record::MemberIndex;
use detsim_servers::{Flags, Place, Server, add_defaults, tls};
use detsim_world::{Hosts, Launch, WorldError};

use super::{CERTIFICATES, ProcessWorld, confine, direct_endpoint, public_endpoint, server_error};

impl ProcessWorld {
    /// Starts the server of a member that does not run.
    pub(super) fn start_server(
        &mut self,
        member: MemberIndex,
        launch: &Launch,
    ) -> Result<(), WorldError> {
        let server = detsim_servers::choose(&self.servers, launch).map_err(server_error)?;
        let flags = self.flags(member, server, launch)?;
        for url in flags.iter().flat_map(confine::urls) {
            self.addresses.claim(&url)?;
        }
        let arguments = detsim_servers::arguments(&flags);
        let program = server.program.clone();
        let version = server.version.clone();
        let value = |flag| confine::last_value(&flags, flag);
        self.point_clients_at(member, value("listen-client-urls").expect("it has a default"));
        let data = Path::new(value("data-dir").expect("it has a default"));
        let wal = value("wal-dir").filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let starting = &mut self.members[member];
        if launch.wipe {
            starting.host.wipe()?;
        }
        confine::create_log_directories(&flags)?;
        starting.host.start(&program, &arguments, confine::variables(launch)?)?;
        if !starting.versions.contains(&version) {
            starting.versions.push(version);
        }
        starting.wal_dir = wal.unwrap_or_else(|| data.join("member/wal"));
        starting.snap_dir = data.join("member/snap");
        starting.identity = None;
        if let Some(relays) = &self.relays {
            relays.set_process(member, starting.host.pid().expect("it has just started"));
        }
        Ok(())
    }

    /// Makes clients dial the first of the URLs at which a member listens, or its relay. They have
    /// no address to dial if that URL names neither an IP address nor `localhost`.
    fn point_clients_at(&mut self, member: MemberIndex, urls: &str) {
        let first = urls.split(',').next().and_then(|url| url.split_once("://"));
        let listens = first.map_or("", |(_, address)| address).replace("localhost", "127.0.0.1");
        let is_relayed =
            self.relays.is_some() && listens == self.addresses.behind_client_relay(member);
        let dialed = if is_relayed { self.addresses.client(member) } else { listens.clone() };
        self.sockets.endpoints[public_endpoint(member)].address = dialed.parse().ok();
        self.sockets.endpoints[direct_endpoint(member)].address = listens.parse().ok();
        self.retire_connections(member);
    }

    /// A member's command line: the requested flags, mapped to this world's addresses and
    /// directories, plus defaults that keep processes from colliding.
    fn flags(
        &self,
        member: MemberIndex,
        server: &Server,
        launch: &Launch,
    ) -> Result<Flags, WorldError> {
        let mut flags = server.flags(launch).map_err(server_error)?;
        confine::check(&flags)?;
        self.addresses.localize_flags(&mut flags);
        let place = Place {
            name: self.names[member].0.clone(),
            data_dir: "data".to_owned(),
            peer_url: self.peer_url(member),
            client_url: self.client_url(member),
        };
        add_defaults(&mut flags, place.flags());
        if self.sockets.tls.is_some() {
            add_defaults(&mut flags, tls::flags(&self.directory.join(CERTIFICATES)));
        }
        confine::move_paths(&mut flags, |path| self.place(member, path));
        // The relays listen at the advertised addresses, so the member must listen behind them.
        if self.relays.is_some() {
            let addresses = &self.addresses;
            for (name, value) in &mut flags {
                *value = match name.as_str() {
                    "listen-peer-urls" => {
                        value.replace(&addresses.peer(member), &addresses.behind_peer_relay(member))
                    }
                    "listen-client-urls" => value
                        .replace(&addresses.client(member), &addresses.behind_client_relay(member)),
                    _ => continue,
                };
            }
        }
        Ok(flags)
    }
}
