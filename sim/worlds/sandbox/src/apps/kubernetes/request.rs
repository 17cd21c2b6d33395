//! Reads the head of an HTTP/1.1 request to Kubernetes' API, and writes it again.

/// The most header fields of a request.
const FIELDS_MAX: usize = 64;

/// The head of a request.
#[derive(Debug)]
pub struct Head {
    method: String,
    path: String,
    query: Vec<String>,
    fields: Vec<(String, String)>,
}

impl Head {
    /// Reads the head with which `bytes` begin, and says how long it is. `None` if it is incomplete.
    pub fn read(bytes: &[u8]) -> Result<Option<(Head, usize)>, httparse::Error> {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut request = httparse::Request::new(&mut fields);
        let httparse::Status::Complete(length) = request.parse(bytes)? else { return Ok(None) };
        let target = request.path.unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let text = |it: &httparse::Header<'_>| String::from_utf8_lossy(it.value).into_owned();
        let head = Head {
            method: request.method.unwrap_or_default().to_owned(),
            path: path.to_owned(),
            query: query.split_terminator('&').map(str::to_owned).collect(),
            fields: request.headers.iter().map(|it| (it.name.to_owned(), text(it))).collect(),
        };
        Ok(Some((head, length)))
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, it)| &**it)
    }

    /// The length of the body. `None` if it is not known, or if another protocol follows.
    pub fn body_length(&self) -> Option<usize> {
        let is_plain = self.field("transfer-encoding").or(self.field("upgrade")).is_none();
        self.field("content-length").unwrap_or("0").parse().ok().filter(|_| is_plain)
    }

    /// Whether a parameter of the query is true.
    pub fn asks(&self, name: &str) -> bool {
        let mut values =
            self.query.iter().filter_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        values.any(|value| value == "1" || value.eq_ignore_ascii_case("true"))
    }

    /// The resource, the object's name and the subresource, as far as the path has them.
    fn parts(&self) -> Vec<&str> {
        let all = Vec::from_iter(self.path.split('/').filter(|part| !part.is_empty()));
        match &all[..] {
            ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => match rest {
                ["namespaces", _, "status" | "finalize"] => rest.to_vec(),
                ["namespaces", _, within @ ..] if !within.is_empty() => within.to_vec(),
                _ => rest.to_vec(),
            },
            _ => Vec::new(),
        }
    }

    /// The resource that the request watches, if it is a watch.
    pub fn watched(&self) -> Option<String> {
        Some((*self.parts().first().filter(|_| self.asks("watch"))?).to_owned())
    }

    /// Unless it is a watch, the verb and resource by which `intercept` names it, and its verb and object.
    pub fn class(&self) -> Option<(String, String)> {
        let parts = self.parts();
        let verb = match &*self.method {
            "GET" if self.asks("watch") => return None,
            "GET" if parts.len() > 1 => "get",
            "GET" => "list",
            "POST" => "create",
            "PUT" => "update",
            "PATCH" => "patch",
            "DELETE" if parts.len() > 1 => "delete",
            "DELETE" => "deletecollection",
            _ => return None,
        };
        let class = [parts.get(..1)?, parts.get(2..).unwrap_or_default()].concat();
        Some((format!("{verb} {}", class.join("/")), format!("{verb} {}", parts.join("/"))))
    }

    /// Makes a list that accepts any resource version get this one. Returns whether it is such a list.
    pub fn read_at(&mut self, revision: i64) -> bool {
        let is_list = self.method == "GET" && self.parts().len() == 1 && !self.asks("watch");
        let accepts_any = is_list && self.query.iter().any(|it| it == "resourceVersion=0");
        if accepts_any {
            self.query.retain(|it| !it.starts_with("resourceVersion"));
            self.query.push(format!("resourceVersion={revision}&resourceVersionMatch=Exact"));
        }
        accepts_any
    }

    /// The head as text. It gets this bearer token, unless it has credentials.
    pub fn with_token(&self, token: &str) -> String {
        let Head { method, path, query, fields } = self;
        let mark = if query.is_empty() { "" } else { "?" };
        let mut text = format!("{method} {path}{mark}{} HTTP/1.1\r\n", query.join("&"));
        text.extend(fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        if self.field("authorization").is_none() {
            text += &format!("Authorization: Bearer {token}\r\n");
        }
        text + "\r\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(line: &str) -> Head {
        Head::read(format!("{line} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).unwrap().unwrap().0
    }

    #[test]
    fn a_request_is_named_as_the_audit_log_names_it() {
        for (line, class) in [
            ("POST /api/v1/namespaces/a/configmaps?fieldManager=x", "create configmaps"),
            ("PUT /apis/g.test/v1/namespaces/a/widgets/b/status", "update widgets/status"),
            ("GET /api/v1/namespaces/a/secrets/b", "get secrets"),
            ("GET /api/v1/secrets?limit=500", "list secrets"),
            ("PATCH /apis/g.test/v1/gadgets/b", "patch gadgets"),
            ("DELETE /api/v1/namespaces/a", "delete namespaces"),
            ("DELETE /api/v1/namespaces/a/pods?labelSelector=x", "deletecollection pods"),
            ("PUT /api/v1/namespaces/a/finalize", "update namespaces/finalize"),
        ] {
            assert_eq!(head(line).class().unwrap().0, class);
        }
        assert_eq!(head("GET /api/v1/pods?watch=True").class(), None);
        assert_eq!(head("GET /api/v1/pods?watch=True").watched().as_deref(), Some("pods"));
    }

    #[test]
    fn only_a_list_that_accepts_any_version_gets_an_old_one() {
        let mut list = head("GET /api/v1/pods?limit=500&resourceVersion=0");
        assert!(list.read_at(7));
        let line = "GET /api/v1/pods?limit=500&resourceVersion=7&resourceVersionMatch=Exact HTTP";
        assert!(list.with_token("a1").starts_with(line));
        for query in ["", "?resourceVersion=5", "?watch=1&resourceVersion=0"] {
            assert!(!head(&format!("GET /api/v1/pods{query}")).read_at(7), "{query}");
        }
    }
}
