//! Reads the text files that users bring. All of them are decoded here.

use std::io::{self, Read};
use std::path::Path;

/// The largest file of each kind, in bytes. `docs/limits.md` lists them.
pub mod bytes_max {
    /// Settings and measurements, such as a unit file, muted failures or the output of fio.
    pub const SETTINGS: u64 = 8 << 20;
    /// A scenario, a plan or a patch.
    pub const SCRIPT: u64 = 64 << 20;
    /// A history of another tool.
    pub const HISTORY: u64 = 256 << 20;
    /// A record, a report or a bundle that detsim has written.
    pub const RECORD: u64 = 4 << 30;

    /// [`RECORD`] if the file begins like a record or a report, and otherwise `usual`.
    pub fn unless_recorded(path: &std::path::Path, usual: u64) -> u64 {
        const BEGINNINGS: [&[u8]; 3] = [b"{\"recorded_by\"", b"{\"scenario\"", b"<!DOCTYPE"];
        let head = super::head(path);
        if BEGINNINGS.iter().any(|it| head.starts_with(it)) { RECORD } else { usual }
    }
}

/// Reads and [decodes](decode) a file, which may be a pipe.
///
/// # Errors
///
/// If the file cannot be read, is no text, or has more than `bytes_max` bytes. The error does not
/// name the file.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    let file = std::fs::File::open(path)?;
    require_at_most(file.metadata()?.len(), bytes_max)?;
    read_from(file, bytes_max)
}

/// The first 64KB of a regular file, to tell its kind. It is empty for a pipe, whose bytes belong
/// to its real reader, and for a file that cannot be read, which [`read`] then reports.
pub fn head(path: &Path) -> Vec<u8> {
    let mut head = Vec::new();
    if path.is_file() {
        let _ =
            std::fs::File::open(path).and_then(|file| file.take(64 << 10).read_to_end(&mut head));
    }
    head
}

/// Like [`read`], for a stream.
///
/// # Errors
///
/// As [`read`].
pub fn read_from(stream: impl Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    stream.take(bytes_max + 1).read_to_end(&mut bytes)?;
    require_at_most(bytes.len() as u64, bytes_max)?;
    decode(bytes)
}

/// Fails if a file of this size is past the limit for its kind.
///
/// # Errors
///
/// With a message that names the limit.
pub fn require_at_most(bytes: u64, bytes_max: u64) -> io::Result<()> {
    if bytes > bytes_max {
        let why = format!("it is larger than {}MB, which is the limit", bytes_max >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(())
}

/// Decodes UTF-8, and removes a byte order mark. Line ends stay as they are.
///
/// # Errors
///
/// If the bytes are in another encoding, or all lines end with CR. The message names the first line that shows it.
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    let refuse = |before: &[u8]| {
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        io::Error::other(format!(
            "line {line} is not UTF-8 text. If the file is in another encoding, such as UTF-16 or \
             Latin-1, save it as UTF-8"
        ))
    };
    let mut text = String::from_utf8(bytes)
        .map_err(|error| refuse(&error.as_bytes()[..error.utf8_error().valid_up_to()]))?;
    // UTF-16 without a mark can be valid UTF-8, with a NUL beside each letter.
    if text.bytes().take(2).any(|byte| byte == 0) {
        return Err(refuse(&[]));
    }
    // The whole file would be one line, and perhaps one comment.
    if text.trim_end().contains('\r') && !text.trim_end().contains('\n') {
        return Err(io::Error::other("line 1 ends with a lone CR. Save the file with LF or CRLF"));
    }
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_utf_8_is_read_and_the_error_names_the_line() {
        assert_eq!(decode("\u{feff}é\r\n".into()).unwrap(), "é\r\n");
        for (bytes, line) in [(&b"a\nb\n\xe9\n"[..], 3), (b"\xff\xfea\0", 1), (b"a\0\n\0", 1)] {
            let error = decode(bytes.to_vec()).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line {line} is not UTF-8")), "{error}");
        }
    }

    #[test]
    fn lines_that_end_with_cr_alone_are_refused() {
        assert!(decode("# ours\rfail-on remarks\r".into()).is_err());
        assert!(decode("10%\r20%\rdone\nSummary\n".into()).is_ok());
    }

    #[test]
    fn an_endless_stream_is_refused_at_its_limit() {
        let error = read_from(io::repeat(b'a'), 1 << 20).unwrap_err().to_string();
        assert!(error.contains("larger than 1MB"), "{error}");
    }
}
