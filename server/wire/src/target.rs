//! Request targets (RFC 9112, section 3.2), and what Go's HTTP server and router answer for them
//! before any of etcd's handlers runs. The client, peer and metrics ports share these rules.

/// A response that the router gives itself, without calling a handler.
#[derive(Debug, PartialEq, Eq)]
pub struct Detour {
    pub status: u16,
    location: Option<String>,
    is_html: bool,
    pub body: String,
}

impl Detour {
    /// The response to `*`, or a redirect if the path is not clean, or lacks the final slash of one
    /// of the port's `subtrees`. `None` if a handler takes the request.
    pub fn of(method: &str, target: &str, subtrees: &[&str]) -> Option<Detour> {
        if target == "*" {
            let status = if method == "OPTIONS" { 200 } else { 400 };
            return Some(Detour { status, location: None, is_html: false, body: String::new() });
        }
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        let mut location = clean(path);
        if subtrees.iter().any(|subtree| subtree.strip_suffix('/') == Some(&location)) {
            location.push('/');
        }
        if location == path {
            return None;
        }
        location += query;
        let body = match method {
            "GET" => format!("<a href=\"{}\">Temporary Redirect</a>.\n\n", escape_html(&location)),
            _ => String::new(),
        };
        let is_html = matches!(method, "GET" | "HEAD");
        Some(Detour { status: 307, location: Some(location), is_html, body })
    }

    /// The response's header fields.
    pub fn fields(&self) -> Vec<(&str, &str)> {
        let location = self.location.as_deref().map(|location| ("Location", location));
        let kind = self.is_html.then_some(("Content-Type", "text/html; charset=utf-8"));
        location.into_iter().chain(kind).collect()
    }
}

/// Splits a target into the host that an absolute URL names, and the path with its query. Letters,
/// digits, `-` and `_` are unescaped. `None` if the target is malformed.
pub fn normalize(target: &str) -> Option<(Option<&str>, String)> {
    if target == "*" || target.starts_with('/') {
        return Some((None, unescape(target)?));
    }
    let (_scheme, rest) = target.split_once("://")?;
    let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let host = authority.rsplit_once('@').map_or(authority, |(_user, host)| host);
    Some((Some(host).filter(|host| !host.is_empty()), unescape(rest)?))
}

/// Unescapes letters, digits, `-` and `_`. Other characters stay escaped, so that they cannot
/// change the structure of the target.
fn unescape(target: &str) -> Option<String> {
    let mut parts = target.split('%');
    let mut plain = parts.next()?.to_owned();
    let mut is_in_query = plain.contains('?');
    for part in parts {
        let digits =
            part.get(..2).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte @ (b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_')) => {
                plain.push(byte.into());
                plain += &part[2..];
            }
            // A malformed escape is an error only in the path. The query is merely searched for
            // known parameters.
            None if !is_in_query => return None,
            _ => plain.extend(["%", part]),
        }
        is_in_query |= part.contains('?');
    }
    Some(plain)
}

/// Removes empty, `.` and `..` segments, and keeps a final slash.
fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop();
            }
            _ => segments.push(segment),
        }
    }
    let end = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    format!("/{}{end}", segments.join("/"))
}

fn escape_html(text: &str) -> String {
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&#34;"), ('\'', "&#39;")];
    entities.iter().fold(text.to_owned(), |text, (letter, entity)| text.replace(*letter, entity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_reduced_to_its_path_and_query() {
        let plain = |host, target: &str| Some((host, target.to_owned()));
        assert_eq!(normalize("/%68ealth%2F?x=%41%"), plain(None, "/health%2F?x=A%"));
        assert_eq!(normalize("http://me@a:1/b?c"), plain(Some("a:1"), "/b?c"));
        assert_eq!(normalize("http://a?c"), plain(Some("a"), "?c"));
        assert_eq!([normalize("health"), normalize("/%6"), normalize("/%+1")], [None, None, None]);
    }

    #[test]
    fn a_redirect_leads_to_a_clean_path_on_the_same_host() {
        let location = |target| Detour::of("GET", target, &["/v3/"])?.location;
        for (target, clean) in [("//a//b/", "/a/b/"), ("/../a/./b/..?c", "/a?c"), ("/v3", "/v3/")] {
            assert_eq!(location(target).as_deref(), Some(clean));
            assert_eq!(location(clean), None);
        }
        let body = Detour::of("GET", "//a?<b>&\"", &[]).expect("a redirect").body;
        assert!(body.contains("\"/a?&lt;b&gt;&amp;&#34;\""), "{body}");
    }
}
