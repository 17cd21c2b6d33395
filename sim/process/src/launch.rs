//! How a member is started: which program it runs, and with which command line.

use super::ProcessWorld;
use super::server::{Server, cannot};
use detsim::language::flags::SERVER;
use detsim::world::{Hosts, Launch, WorldError};
use detsim_record::MemberIndex;

impl ProcessWorld {
    /// A member's command line: the requested flags, mapped to this world's addresses and
    /// directories, plus defaults that keep processes from colliding.
    pub(super) fn arguments(
        &self,
        member: MemberIndex,
        server: &Server,
        launch: &Launch,
    ) -> Result<Vec<String>, WorldError> {
        let host = &self.members[member].host;
        let flags = launch.flags.iter().filter(|(name, _)| name != SERVER).cloned();
        let mut flags = server.translate(flags.collect())?;
        for (name, value) in &mut flags {
            *value = match name.as_str() {
                "data-dir" | "wal-dir" if !value.is_empty() => {
                    host.data(value).display().to_string()
                }
                _ => self.addresses.localize(value),
            };
        }
        let defaults = [
            ("name", self.names[member].0.clone()),
            ("data-dir", host.data("data").display().to_string()),
            ("listen-peer-urls", self.peer_url(member)),
            ("initial-advertise-peer-urls", self.peer_url(member)),
            ("listen-client-urls", self.client_url(member)),
            ("advertise-client-urls", self.client_url(member)),
        ];
        let tls = self.sockets.tls.iter().flat_map(|tls| tls.flags());
        for (name, value) in defaults.into_iter().chain(tls) {
            if !flags.iter().any(|(flag, _)| flag == name) {
                flags.push((name.to_owned(), value));
            }
        }
        if self.relays.is_some() {
            let (relay, behind) =
                (self.addresses.peer(member), self.addresses.behind_relay(member));
            for (_, value) in flags.iter_mut().filter(|(name, _)| name == "listen-peer-urls") {
                *value = value.replace(&relay, &behind);
            }
            let (relay, behind) =
                (self.addresses.client(member), self.addresses.behind_client_relay(member));
            for (_, value) in flags.iter_mut().filter(|(name, _)| name == "listen-client-urls") {
                *value = value.replace(&relay, &behind);
            }
        }
        Ok(flags.into_iter().map(|(name, value)| format!("--{name}={value}")).collect())
    }

    /// The server that a launch selects.
    pub(super) fn server(&self, launch: &Launch) -> Result<&Server, WorldError> {
        let number = launch.flags.iter().find(|(name, _)| name == SERVER);
        let number = number.map_or("1", |(_, number)| number);
        let index = number.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        match index.and_then(|index| self.servers.get(index)) {
            Some(server) => Ok(server),
            None => Err(cannot(format!("run server {number}: name it with another --server"))),
        }
    }
}
