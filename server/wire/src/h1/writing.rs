//! Writes HTTP/1.1 requests and responses into a buffer.

use std::io::Write;

/// Writes a request.
pub fn request(
    out: &mut Vec<u8>,
    method: &str,
    target: &str,
    host: &str,
    fields: &[(&str, &str)],
    body: &[u8],
) {
    request_head(out, method, target, host, fields, body.len());
    out.extend_from_slice(body);
}

/// Writes a request head. The caller writes the body.
pub fn request_head(
    out: &mut Vec<u8>,
    method: &str,
    target: &str,
    host: &str,
    fields: &[(&str, impl AsRef<str>)],
    body_bytes: usize,
) {
    write!(out, "{method} {target} HTTP/1.1\r\nHost: {host}\r\n").expect("a vector grows");
    write_fields(out, fields);
    if method != "GET" || body_bytes > 0 {
        write!(out, "Content-Length: {body_bytes}\r\n").expect("a vector grows");
    }
    out.extend_from_slice(b"\r\n");
}

/// Writes a response.
pub fn response(out: &mut Vec<u8>, status: u16, fields: &[(&str, &str)], body: &[u8]) {
    begin_response(out, "1.1", status, fields);
    // RFC 9110, section 8.6, forbids a length in "204 No Content".
    if status != 204 {
        write!(out, "Content-Length: {}\r\n", body.len()).expect("a vector grows");
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(body);
}

/// Writes the head of a chunked response.
pub fn chunked_response(out: &mut Vec<u8>, status: u16, fields: &[(&str, &str)]) {
    begin_response(out, "1.1", status, fields);
    out.extend_from_slice(b"Transfer-Encoding: chunked\r\n\r\n");
}

/// Writes the head of a response whose body ends when the connection closes.
pub fn endless_response(out: &mut Vec<u8>, status: u16, fields: &[(&str, &str)]) {
    begin_response(out, "1.0", status, fields);
    out.extend_from_slice(b"\r\n");
}

/// Writes one chunk of a chunked body. An empty part is skipped, because it would end the body.
pub fn chunk(out: &mut Vec<u8>, part: &[u8]) {
    if !part.is_empty() {
        write!(out, "{:x}\r\n", part.len()).expect("a vector grows");
        out.extend_from_slice(part);
        out.extend_from_slice(b"\r\n");
    }
}

/// Ends a chunked body.
pub fn last_chunk(out: &mut Vec<u8>) {
    out.extend_from_slice(b"0\r\n\r\n");
}

/// Writes a status line and header fields. More fields may follow.
fn begin_response(out: &mut Vec<u8>, version: &str, status: u16, fields: &[(&str, &str)]) {
    write!(out, "HTTP/{version} {status} {}\r\n", reason(status)).expect("a vector grows");
    write_fields(out, fields);
}

pub(crate) fn write_fields(out: &mut Vec<u8>, fields: &[(&str, impl AsRef<str>)]) {
    for (name, value) in fields {
        write!(out, "{name}: {}\r\n", value.as_ref()).expect("a vector grows");
    }
}

/// The reason phrase of a status that detcd sends, as in Go. It is empty for any other status.
pub fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        204 => "No Content",
        307 => "Temporary Redirect",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        410 => "Gone",
        412 => "Precondition Failed",
        413 => "Request Entity Too Large",
        421 => "Misdirected Request",
        429 => "Too Many Requests",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        _ => "",
    }
}
