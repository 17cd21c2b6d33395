//! Masks comments and the contents of string and character literals in Rust source. Each character
//! becomes one character, so lines and columns match those in the file, but byte offsets may not.

use super::code::is_in_word;

/// The placeholder for each character inside a literal.
pub const LITERAL: char = '\u{1}';

/// The source with comments turned into spaces and the insides of literals into `LITERAL`.
pub fn mask(source: &str) -> String {
    let mut masker = Masker { rest: source, out: String::with_capacity(source.len()) };
    while let Some(next) = masker.rest.chars().next() {
        masker.step(next);
    }
    masker.out
}

struct Masker<'a> {
    rest: &'a str,
    out: String,
}

impl Masker<'_> {
    /// Consumes one comment, literal or other character. `next` is the first character of `rest`.
    fn step(&mut self, next: char) {
        if !matches!(next, '/' | '"' | '\'' | 'b' | 'c' | 'r') {
            // No comment or literal begins with another character.
            self.keep(next.len_utf8());
        } else if self.rest.starts_with("//") {
            let end = self.rest.find('\n').unwrap_or(self.rest.len());
            self.blank(end, ' ');
        } else if self.rest.starts_with("/*") {
            self.blank(block_comment_end(self.rest), ' ');
        } else if let Some(hashes) = raw_string_hashes(self.rest, &self.out) {
            let opening = self.rest.find('"').map_or(self.rest.len(), |quote| quote + 1);
            self.keep(opening);
            let closing = format!("\"{}", "#".repeat(hashes));
            let end = self.rest.find(&closing).unwrap_or(self.rest.len());
            self.blank(end, LITERAL);
            self.keep(closing.len());
        } else if next == '"' {
            self.literal('"');
        } else if next == '\'' && is_character(self.rest) {
            self.literal('\'');
        } else {
            self.keep(next.len_utf8());
        }
    }

    /// Masks the content of a literal, which may contain escaped quotes.
    fn literal(&mut self, quote: char) {
        self.keep(1);
        self.blank(literal_end(self.rest, quote), LITERAL);
        self.keep(1);
    }

    /// Copies the next `bytes` bytes to the output unchanged.
    fn keep(&mut self, bytes: usize) {
        let (kept, rest) = self.rest.split_at(bytes.min(self.rest.len()));
        self.out.push_str(kept);
        self.rest = rest;
    }

    /// Replaces each character in the next `bytes` bytes by `filler`, but keeps line breaks.
    fn blank(&mut self, bytes: usize, filler: char) {
        let (blanked, rest) = self.rest.split_at(bytes);
        self.out.extend(blanked.chars().map(|c| if c == '\n' { c } else { filler }));
        self.rest = rest;
    }
}

/// The offset of the first `quote` in `text` that is not escaped, or else the text's length.
fn literal_end(text: &str, quote: char) -> usize {
    let mut is_escaped = false;
    for (at, character) in text.char_indices() {
        if character == quote && !is_escaped {
            return at;
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    text.len()
}

/// The offset just past the block comment that `text` begins with. Block comments nest.
fn block_comment_end(text: &str) -> usize {
    let mut depth = 0;
    let mut at = 0;
    while at < text.len() {
        if text[at..].starts_with("/*") {
            depth += 1;
            at += 2;
        } else if text[at..].starts_with("*/") {
            depth -= 1;
            at += 2;
            if depth == 0 {
                return at;
            }
        } else {
            at += text[at..].chars().next().map_or(1, char::len_utf8);
        }
    }
    text.len()
}

/// The number of `#` signs, if `text` starts a raw string. `before` is the preceding source, so
/// that an `r` within an identifier is not taken for a prefix.
fn raw_string_hashes(text: &str, before: &str) -> Option<usize> {
    if before.ends_with(is_in_word) {
        return None;
    }
    let text = text.strip_prefix(['b', 'c']).unwrap_or(text);
    let after = text.strip_prefix('r')?;
    let hashes = after.len() - after.trim_start_matches('#').len();
    after[hashes..].starts_with('"').then_some(hashes)
}

/// Whether the quote here opens a character and not a lifetime: `'a'` and `'\n'`, but not `'a`.
fn is_character(text: &str) -> bool {
    let mut inside = text[1..].chars();
    match inside.next() {
        Some('\\') => true,
        Some(_) => inside.next() == Some('\''),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(source: &str, expected: &str) {
        assert_eq!(mask(source).replace(LITERAL, "_"), expected);
    }

    #[test]
    fn comments_are_masked_and_line_breaks_preserved() {
        check("a // b\nc", "a     \nc");
        check("a /* b /* c\n */ d */ e", "a          \n         e");
    }

    #[test]
    fn literals_are_blank_between_their_quotes() {
        check(r#"f("a\"b", 'c', '\'', b"d")"#, r#"f("____", '_', '__', b"_")"#);
        check("r#\"a\"b\"# + r\"c\\\"", "r#\"___\"# + r\"__\"");
        check("\"a // b\nc\"", "\"______\n_\"");
    }

    #[test]
    fn lifetimes_and_names_are_code() {
        check(
            "fn f<'a>(for_r: &'a str) { number\"x\" }",
            "fn f<'a>(for_r: &'a str) { number\"_\" }",
        );
    }

    #[test]
    fn unterminated_input_causes_no_panic() {
        for open in ["\"a", "/* a", "r#\"a", "'", "'\\", "// a", "é\"é"] {
            assert_eq!(mask(open).chars().count(), open.chars().count());
        }
    }
}
