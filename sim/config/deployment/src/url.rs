//! The parts of etcd's URLs, and the replacement of names in texts.

use std::net::IpAddr;

/// A URL's host, without the brackets of an IPv6 address.
pub fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
    rest.rsplit_once(':').map_or(rest, |(host, _)| host).trim_matches(['[', ']'])
}

/// A URL's port, which is the text after its last colon. It is not validated: for a URL without a
/// port, which etcd refuses, the result is some other part of the URL.
pub fn port(url: &str) -> &str {
    url.trim_end_matches('/').rsplit(':').next().unwrap_or_default()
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
    format!("{}://{host}:{}", url.split(':').next().unwrap_or_default(), port(url))
}
