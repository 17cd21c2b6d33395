//! Request headers and their validation (RFC 9113, sections 8.2 and 8.3).

use bytes::Bytes;

use super::hpack::Field;

/// The headers of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// `:method`.
    pub method: Bytes,
    /// `:path`.
    pub path: Bytes,
    /// `:authority`.
    pub authority: Bytes,
    /// The regular header fields.
    pub fields: Vec<Field>,
    /// The first `content-length`, if any. Frames delimit the body, so this only serves as a check.
    pub(super) length: Option<u64>,
}

impl Head {
    /// The value of the first field with this name.
    pub fn field(&self, name: &str) -> Option<&Bytes> {
        Field::find(&self.fields, name)
    }

    /// Separates pseudo-headers from regular fields. Returns `None` for a malformed request, and
    /// for a CONNECT request without a scheme and a path, which this server does not serve.
    pub(super) fn of(fields: Vec<Field>) -> Option<Head> {
        let mut head = Head::default();
        let mut scheme = None;
        let mut method = None;
        let mut path = None;
        let mut authority = None;
        for field in fields {
            if !field.name.starts_with(b":") {
                if !is_allowed(&field) {
                    return None;
                }
                head.fields.push(field);
                continue;
            }
            let slot = match &*field.name {
                b":method" => &mut method,
                b":path" => &mut path,
                b":scheme" => &mut scheme,
                b":authority" => &mut authority,
                _ => return None,
            };
            // A pseudo-header must precede all regular fields, and appear only once.
            if !head.fields.is_empty() || slot.is_some() || !is_plain(&field.value) {
                return None;
            }
            *slot = Some(field.value);
        }
        // `:scheme` is mandatory, but nothing depends on its value.
        scheme?;
        head.method = method?;
        head.path = path.filter(|path| !path.is_empty())?;
        head.authority = authority.unwrap_or_default();
        head.length = match head.field("content-length") {
            Some(length) => Some(std::str::from_utf8(length).ok()?.parse().ok()?),
            None => None,
        };
        Some(head)
    }
}

/// Whether the fields are valid trailers.
pub(super) fn are_trailers(fields: &[Field]) -> bool {
    fields.iter().all(|field| !field.name.starts_with(b":") && is_allowed(field))
}

/// Whether a field is well formed, has a lowercase name and is not connection-specific.
fn is_allowed(Field { name, value }: &Field) -> bool {
    let is_named = !name.is_empty()
        && name.iter().all(|byte| byte.is_ascii_graphic() && !byte.is_ascii_uppercase());
    let is_connection_specific = matches!(
        &**name,
        b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding" | b"upgrade"
    );
    let is_forbidden_te = &**name == b"te" && &**value != b"trailers";
    is_named && is_plain(value) && !is_connection_specific && !is_forbidden_te
}

/// Whether a value is free of the bytes that no field may contain (RFC 9113, section 8.2.1). They
/// would change the structure of an HTTP/1 message that repeats the value, as a redirect does.
fn is_plain(value: &[u8]) -> bool {
    !value.iter().any(|byte| matches!(byte, 0 | b'\r' | b'\n'))
}
