//! URLs in etcd's flags, parsed like Go's `net/url`, with its error messages. They are printed in
//! its normal form, which is hashed into IDs and compared between members. Source:
//! contract-cluster.md, sections 1.4, 2.3 and 3.1.

#[cfg(test)]
mod tests;

use std::fmt;
use std::net::IpAddr;

use thiserror::Error;

use super::quote::quote;

/// A string is not a URL, or not a valid member URL.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UrlError {
    /// Go's parser refuses it.
    #[error("parse {}: {cause}", quote(url))]
    Parse {
        /// The input.
        url: String,
        /// Go's description of the error.
        cause: String,
    },
    /// An empty list.
    #[error("no valid URLs given")]
    NoUrls,
    /// Host or port is missing.
    #[error("URL address does not have the form \"host:port\": {0}")]
    NotHostPort(String),
    /// The URL has a path, even if only `/`.
    #[error("URL must not contain a path: {0}")]
    HasPath(String),
    /// The scheme is unsupported.
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
}

/// The part of a URL after `://`. A URL without that separator, such as `unix:/path`, is returned
/// whole.
pub fn strip_scheme(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest)
}

/// Whether the scheme of a URL in its printed form requires TLS.
pub fn is_secure(url: &str) -> bool {
    url.starts_with("https:") || url.starts_with("unixs:")
}

/// A parsed URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Url {
    /// In lower case.
    pub scheme: String,
    /// The part after the scheme, unless it starts with `/`.
    opaque: String,
    user: Option<String>,
    /// Host and port, in brackets if IPv6.
    pub host: String,
    /// From the first `/` on.
    pub path: String,
    /// The scheme was followed by a single slash, as in `unix:/path`.
    no_authority: bool,
    query: Option<String>,
    /// Empty if there is none.
    fragment: String,
}

impl Url {
    /// Parses a URL of any scheme, as Go does. Unlike Go, this keeps escapes as they are written,
    /// and does not check those in the user or the fragment.
    ///
    /// # Errors
    ///
    /// If the text is malformed. The message is that of Go's `url.Parse`.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        let (body, fragment) = text.split_once('#').unwrap_or((text, ""));
        let fail = |cause| UrlError::Parse { url: body.to_owned(), cause };
        let mut url = parse_body(body).map_err(fail)?;
        url.fragment = fragment.to_owned();
        Ok(url)
    }

    /// Whether the URL names a Unix socket.
    pub fn is_unix(&self) -> bool {
        matches!(self.scheme.as_str(), "unix" | "unixs")
    }

    /// Host and port, if both are there.
    pub fn host_port(&self) -> Option<(&str, &str)> {
        split_host_port(&self.host)
    }

    /// The same URL at another host and port.
    #[must_use]
    pub fn with_host(&self, host: String) -> Url {
        Url { host, ..self.clone() }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.scheme.is_empty() {
            write!(f, "{}:", self.scheme)?;
        }
        if self.opaque.is_empty() {
            let has_authority = !self.host.is_empty() || self.user.is_some();
            let omitted = self.no_authority && !has_authority;
            if !omitted && (has_authority || !self.scheme.is_empty() && !self.path.is_empty()) {
                f.write_str("//")?;
            }
            if let Some(user) = &self.user {
                write!(f, "{user}@")?;
            }
            write_escaped(f, &self.host, |byte| byte.is_ascii())?;
            write_escaped(f, &self.path, is_path_byte)?;
        } else {
            f.write_str(&self.opaque)?;
        }
        if let Some(query) = &self.query {
            write!(f, "?{query}")?;
        }
        if !self.fragment.is_empty() {
            write!(f, "#{}", self.fragment)?;
        }
        Ok(())
    }
}

/// Parses a list of listen or advertise URLs, and sorts them by their printed form.
///
/// # Errors
///
/// If there is no URL, or one is malformed, has an unsupported scheme, or is an HTTP URL with a
/// path or without a port.
pub fn parse_list<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Vec<Url>, UrlError> {
    let mut urls = Vec::new();
    for text in texts {
        let text = text.trim();
        let url = Url::parse(text)?;
        match url.scheme.as_str() {
            "http" | "https" => {
                if url.host_port().is_none() {
                    return Err(UrlError::NotHostPort(text.to_owned()));
                }
                if !url.path.is_empty() {
                    return Err(UrlError::HasPath(text.to_owned()));
                }
            }
            "unix" | "unixs" => {}
            _ => return Err(UrlError::Scheme(text.to_owned())),
        }
        urls.push(url);
    }
    if urls.is_empty() {
        return Err(UrlError::NoUrls);
    }
    urls.sort_by_cached_key(Url::to_string);
    Ok(urls)
}

/// Parses a flag's comma-separated list of URLs: sorted, without duplicates.
///
/// # Errors
///
/// If there is no URL, or one is malformed, has an unsupported scheme, or is an HTTP URL with a
/// path or without a port.
pub fn parse_set(list: &str) -> Result<Vec<Url>, UrlError> {
    let mut urls = parse_list(list.split(','))?;
    urls.dedup_by_key(|url| url.to_string());
    Ok(urls)
}

/// URLs in their printed form.
pub fn print(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

/// Splits `host:port`, `[host]:port` or `:port`, the brackets dropped.
pub fn split_host_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    let bare = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    let bracketed = bare.contains(['[', ']']) || port.contains(['[', ']']);
    (!bracketed).then_some((bare, port))
}

/// Parses a host as an IP address.
pub fn parse_ip(host: &str) -> Option<IpAddr> {
    host.parse().ok()
}

/// Parses a URL without its fragment.
fn parse_body(text: &str) -> Result<Url, String> {
    if text.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
        return Err("net/url: invalid control character in URL".to_owned());
    }
    if text == "*" {
        return Ok(Url { path: "*".to_owned(), ..Url::default() });
    }
    let (scheme, rest) = split_scheme(text)?;
    let (rest, query) = match rest.split_once('?') {
        Some((rest, query)) => (rest, Some(query.to_owned())),
        None => (rest, None),
    };
    let mut url = Url { scheme: scheme.to_ascii_lowercase(), query, ..Url::default() };
    if !rest.starts_with('/') {
        if !url.scheme.is_empty() {
            url.opaque = rest.to_owned();
            return Ok(url);
        }
        if rest.split('/').next().is_some_and(|segment| segment.contains(':')) {
            return Err("first path segment in URL cannot contain colon".to_owned());
        }
    }
    // As in Go, `///a` without a scheme is a path, and not an empty authority followed by `/a`.
    let with_authority = !url.scheme.is_empty() || !rest.starts_with("///");
    let path = match rest.strip_prefix("//").filter(|_| with_authority) {
        Some(rest) => {
            let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            (url.user, url.host) = parse_authority(authority)?;
            path
        }
        None => {
            url.no_authority = !url.scheme.is_empty() && rest.starts_with('/');
            rest
        }
    };
    check_escapes(path, 0)?;
    url.path = path.to_owned();
    Ok(url)
}

fn split_scheme(text: &str) -> Result<(&str, &str), String> {
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' => {}
            b'0'..=b'9' | b'+' | b'-' | b'.' if at > 0 => {}
            b':' if at == 0 => return Err("missing protocol scheme".to_owned()),
            b':' => return Ok((&text[..at], &text[at + 1..])),
            _ => break,
        }
    }
    Ok(("", text))
}

/// Splits an authority into the user, if any, and the host with its port.
fn parse_authority(authority: &str) -> Result<(Option<String>, String), String> {
    let (user, host) = match authority.rsplit_once('@') {
        Some((user, host)) => (Some(user.to_owned()), host),
        None => (None, authority),
    };
    check_host(host)?;
    if user.as_deref().is_some_and(|user| !user.bytes().all(is_user_byte)) {
        return Err("net/url: invalid userinfo".to_owned());
    }
    Ok((user, host.to_owned()))
}

fn check_host(host: &str) -> Result<(), String> {
    let port = if host.starts_with('[') {
        let end = host.rfind(']').ok_or("missing ']' in host")?;
        &host[end + 1..]
    } else {
        &host[host.rfind(':').unwrap_or(host.len())..]
    };
    let is_number = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    if !port.is_empty() && !port.strip_prefix(':').is_some_and(is_number) {
        return Err(format!("invalid port {} after host", quote(port)));
    }
    // A host may escape only the `%` before an IPv6 zone, and bytes that are not ASCII.
    let host = if host.starts_with('[') { &host.replacen("%25", "", 1) } else { host };
    check_escapes(host, 0x80)?;
    match host.chars().find(|c| c.is_ascii() && !is_host_byte(*c as u8)) {
        Some(bad) => Err(format!("invalid character {} in host name", quote(&bad.to_string()))),
        None => Ok(()),
    }
}

/// Checks that each `%` is followed by two hexadecimal digits, which encode at least `byte_min`.
fn check_escapes(text: &str, byte_min: u32) -> Result<(), String> {
    for (at, _) in text.match_indices('%') {
        let escape: String = text[at..].chars().take(3).collect();
        let digits = Vec::from_iter(escape.chars().filter_map(|c| c.to_digit(16)));
        if !matches!(digits[..], [high, low] if high * 16 + low >= byte_min) {
            return Err(format!("invalid URL escape {}", quote(&escape)));
        }
    }
    Ok(())
}

fn is_host_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:[]<>\"%".contains(&byte)
}

fn is_user_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&byte)
}

fn is_path_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:@[]/%".contains(&byte)
}

/// Writes a text, and percent-encodes the bytes that `keep` rejects.
fn write_escaped(f: &mut fmt::Formatter<'_>, text: &str, keep: fn(u8) -> bool) -> fmt::Result {
    text.bytes().try_for_each(|byte| {
        if keep(byte) { write!(f, "{}", char::from(byte)) } else { write!(f, "%{byte:02X}") }
    })
}
