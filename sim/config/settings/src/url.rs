//! The parts of etcd's URLs, and the replacement of names in texts.

use std::net::IpAddr;

use detcd_config::url::{split_host_port, strip_scheme};

/// A URL's host, without the brackets of an IPv6 address.
pub fn host(url: &str) -> &str {
    let address = strip_scheme(url).split('/').next().unwrap_or_default();
    split_host_port(address).map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// A URL's port, if it has one.
pub fn port(url: &str) -> Option<&str> {
    let address = strip_scheme(url).split('/').next()?;
    split_host_port(address).map(|(_, port)| port).filter(|port| !port.is_empty())
}

/// Whether a host is reachable only from itself.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Whether other machines can dial a host, which excludes loopback and wildcard addresses.
pub fn is_routable(host: &str) -> bool {
    !host.is_empty()
        && !is_loopback(host)
        && !host.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
}

/// Whether a URL's host is a loopback address or `localhost`.
pub fn has_loopback_host(url: &str) -> bool {
    is_loopback(host(url))
}

/// Whether other machines can dial a URL's host.
pub fn has_routable_host(url: &str) -> bool {
    is_routable(host(url))
}

/// Replaces whole words in a text, given as (old, new). All pairs are applied in one pass, and the
/// longest match wins.
pub fn replace(text: &str, pairs: &[(String, String)]) -> String {
    let is_word = |letter: Option<char>| letter.is_some_and(char::is_alphanumeric);
    let mut replaced = String::new();
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let is_inside = is_word(text[..text.len() - rest.len()].chars().next_back());
        let fits =
            |old: &str| rest.strip_prefix(old).is_some_and(|after| !is_word(after.chars().next()));
        let found = pairs.iter().filter(|(old, _)| !old.is_empty() && !is_inside && fits(old));
        match found.max_by_key(|(old, _)| old.len()) {
            Some((old, new)) => {
                replaced += new;
                rest = &rest[old.len()..];
            }
            None => {
                replaced.push(next);
                rest = &rest[next.len_utf8()..];
            }
        }
    }
    replaced
}

/// Whether two URLs have the same scheme and port.
pub fn is_alike(one: &str, other: &str) -> bool {
    port(one) == port(other) && one.split(':').next() == other.split(':').next()
}

/// Replaces the host of a URL.
pub fn with_host(url: &str, host: &str) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let port = port(url).map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}://{host}{port}", url.split(':').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_without_a_port_has_none() {
        for (url, parts) in [
            ("https://a:2379/health", ("a", Some("2379"))),
            ("http://[::1]:2380/", ("::1", Some("2380"))),
            ("http://[::1]", ("::1", None)),
            ("http://a", ("a", None)),
        ] {
            assert_eq!((host(url), port(url)), parts, "{url}");
        }
        assert_eq!(with_host("http://a", "b"), "http://b");
    }
}
