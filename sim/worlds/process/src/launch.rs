//! Builds the command line that starts a member.

use detsim_record::MemberIndex;
use detsim_servers::{Flags, Place, Server, add_defaults, tls};
use detsim_world::{Hosts, Launch, WorldError};

use super::{CERTIFICATES, ProcessWorld, confine, failed};

impl ProcessWorld {
    /// A member's command line: the requested flags, mapped to this world's addresses and
    /// directories, plus defaults that keep processes from colliding.
    pub(super) fn flags(
        &self,
        member: MemberIndex,
        server: &Server,
        launch: &Launch,
    ) -> Result<Flags, WorldError> {
        let mut flags = server.flags(launch).map_err(failed)?;
        confine::check(&flags)?;
        self.addresses.localize_flags(&mut flags);
        let place = Place {
            name: self.names[member].0.clone(),
            data_dir: "data".to_owned(),
            peer_url: self.peer_url(member),
            client_url: self.client_url(member),
        };
        let tls =
            self.sockets.tls.iter().flat_map(|_| tls::flags(&self.directory.join(CERTIFICATES)));
        add_defaults(&mut flags, place.flags().into_iter().chain(tls));
        confine::move_paths(&mut flags, |path| self.place(member, path));
        // The relays listen at the advertised addresses, so the member must listen behind them.
        if self.relays.is_some() {
            let addresses = &self.addresses;
            for (name, value) in &mut flags {
                *value = match name.as_str() {
                    "listen-peer-urls" => {
                        value.replace(&addresses.peer(member), &addresses.behind_relay(member))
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
