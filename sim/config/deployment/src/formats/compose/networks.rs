//! Reads the networks, names and ports of a Compose service.

use std::net::Ipv4Addr;

use detsim_outcomes::advice::Advice;

use super::service::Project;
use crate::container::{Network, Published};
use crate::files::Text;
use crate::formats::Reader;
use crate::formats::tree::Node;
use crate::formats::unread::take_all;
use crate::{Member, Remedy, Topic, Unreadable, url};

/// How a container is reached.
pub struct Attachment {
    pub network: Network,
    pub addresses: Vec<Ipv4Addr>,
    /// The names that the engine resolves, or `None` if the host's resolver answers instead.
    pub aliases: Option<Vec<String>>,
}

/// The ports that a service publishes under a fixed number.
pub fn published(service: &Node) -> Vec<Published> {
    let port = |item: &Node| {
        if item.is_map() {
            item.skip_keys("mode name app_protocol");
            item.get("protocol").one_of(&["tcp", "udp"]);
            let address = item.get("host_ip").text().unwrap_or_default().to_owned();
            let inner = item.get("target").scalar()?;
            return Some(vec![Published {
                address,
                outer: item.get("published").scalar()?,
                inner,
            }]);
        }
        item.count();
        item.parse(short_ports)
    };
    service.get("ports").items().filter_map(port).flatten().collect()
}

/// Reads `[[ADDRESS:]HOST:]CONTAINER[/PROTOCOL]`, in which the ports may be short ranges.
fn short_ports(text: &str) -> Option<Vec<Published>> {
    const RANGE_MAX: usize = 100;
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?).filter(|it| it.len() <= RANGE_MAX)
    };
    let mut parts = text.trim_end_matches("/tcp").trim_end_matches("/udp").rsplitn(3, ':');
    let inner = range(parts.next()?)?;
    let Some(outer) = parts.next().filter(|outer| !outer.is_empty() && !text.ends_with("/udp"))
    else {
        return Some(Vec::new());
    };
    let address = parts.next().unwrap_or_default();
    let pairs = range(outer).filter(|outer| outer.len() == inner.len())?.zip(inner);
    let publish = |(outer, inner): (u16, u16)| Published {
        address: address.to_owned(),
        outer: outer.to_string(),
        inner: inner.to_string(),
    };
    Some(pairs.map(publish).collect())
}

/// Whether a subnet such as `10.0.0.0/24` has an address.
fn contains(subnet: &str, address: Ipv4Addr) -> Option<bool> {
    let (base, length) = subnet.split_once('/')?;
    let differing = base.parse::<Ipv4Addr>().ok()?.to_bits() ^ address.to_bits();
    Some(differing.leading_zeros() >= length.parse().ok()?)
}

impl Reader<'_> {
    /// Reads how a service is reached. Fails if one of its networks is not defined.
    pub(super) fn attachment(
        &mut self,
        text: &Text,
        name: &str,
        service: &Node,
        project: &Project<'_>,
    ) -> Result<Attachment, Unreadable> {
        let container_name = service.get("container_name").text();
        let without_names =
            |network| Ok(Attachment { network, addresses: Vec::new(), aliases: None });
        match service.get("network_mode").one_of(&["host", "bridge", "none"]) {
            Some("host") => return without_names(Network::Host),
            Some(mode) => {
                if mode == "none" {
                    let remedy = Remedy::new(Advice::ShareNetwork, []);
                    self.reject(&text.at(service.line), "This container has no network.", remedy);
                }
                return without_names(Network::Named(Vec::new()));
            }
            None => {}
        }
        let networks = service.get("networks");
        let listed = networks.items().filter_map(|item| Some((item.text()?, item)));
        let mut keys = Vec::new();
        let mut addresses = Vec::new();
        let mut aliases =
            Vec::from_iter(service.peek("hostname").raw().into_iter().chain(container_name));
        for (key, settings) in listed.chain(networks.entries()) {
            keys.push(key.to_owned());
            aliases.extend(settings.get("aliases").items().filter_map(Node::text));
            let address = settings.get("ipv4_address").parse(|text| text.parse().ok());
            addresses.extend(address);
            if let Some(top) = project.top {
                if key != "default" && !top.peek("networks").has(key) {
                    let why = format!("the network {key} is not defined under `networks`");
                    return text.at(networks.line).refuse(why);
                }
                self.check_network(text, top.peek("networks"), key, address);
            }
        }
        if keys.is_empty() {
            keys.push("default".to_owned());
            project
                .top
                .inspect(|top| self.check_network(text, top.peek("networks"), "default", None));
        }
        self.note_rest_of(text, service, "networks", Topic::FirstStart);
        let mut aliases = Vec::from_iter(aliases.into_iter().map(str::to_owned));
        if project.top.is_some() {
            // Compose generates a container name, which the file may use as a host name. Version 1
            // joins its parts with underscores.
            let generated = ["-", "_"].map(|gap| [&project.full_name, name, "1"].join(gap));
            let is_used =
                |name: &String| container_name.is_none() && service.to_string().contains(name);
            aliases
                .extend(generated.into_iter().find(is_used).into_iter().chain([name.to_owned()]));
        }
        Ok(Attachment { network: Network::Named(keys), addresses, aliases: Some(aliases) })
    }

    /// Reads the definition of a network, on which a member may ask for a fixed address.
    fn check_network(&mut self, text: &Text, all: &Node, key: &str, address: Option<Ipv4Addr>) {
        let network = all.get(key);
        network.get("driver").one_of(&["bridge", "overlay"]);
        network.skip_keys("attachable enable_ipv6 external ipam labels name");
        self.note_unsimulated(&text.at(0), take_all(network, "driver_opts"));
        self.note_rest_of(text, all, key, Topic::FirstStart);
        let Some(address) = address.filter(|_| !network.has("external")) else { return };
        let mut subnets = network.peek("ipam").peek("config").items();
        if !subnets
            .any(|it| it.peek("subnet").raw().and_then(|it| contains(it, address)) == Some(true))
        {
            let what = format!("No subnet of the network {key} has the address {address}.");
            let remedy = Remedy::new(Advice::ShareNetwork, []).then("Give it one under `ipam`.");
            self.reject(&text.at(network.line), what, remedy);
        }
    }

    /// Checks that peers do not dial a container by a name that the engine does not resolve.
    pub(super) fn check_names(&mut self, member: &Member, name: &str, service: &Node) {
        let peer_url = member.peer_url();
        let host = url::host(&peer_url);
        let is_own = host == name || service.peek("container_name").raw() == Some(host);
        if is_own && member.aliases.is_none() && member.listed().len() > 1 {
            let what = format!(
                "Peers dial {host}, but the names of containers resolve only on a network that you \
                 have defined."
            );
            let how = "Attach the containers to such a network, or use the names of their hosts.";
            self.guess(&member.place, Topic::FirstStart, &what, how);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ports_are_read_in_both_syntaxes() {
        let ports = json!({"ports": [
            {"published": "12379", "target": 2379}, 2380, "127.0.0.1:1-2:3-4/tcp", "5:5/udp"
        ]});
        let all = published(&Node::of_json(&ports, 1)).into_iter();
        let shown = all.map(|it| format!("{}:{}:{}", it.address, it.outer, it.inner));
        assert_eq!(Vec::from_iter(shown), [":12379:2379", "127.0.0.1:1:3", "127.0.0.1:2:4"]);
    }
}
