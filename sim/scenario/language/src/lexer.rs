//! Splits a line into tokens (words, quoted strings, `name=value` settings, semicolons) and a
//! comment. Whitespace separates words. A `#` at the start of a word begins the comment.

use crate::value::OTHER_QUOTES;

/// A token and where it begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The 1-based column, in characters.
    pub column: u32,
    /// Its kind and content.
    pub kind: TokenKind,
}

/// The kind and content of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TokenKind {
    Word(String),
    Quoted(String),
    Setting { name: String, value: String, quoted: bool },
    Semicolon,
}

impl TokenKind {
    /// The token as shown in error messages.
    pub fn show(&self) -> String {
        match self {
            TokenKind::Word(word) => word.clone(),
            TokenKind::Quoted(text) => super::value::quoted(text),
            TokenKind::Setting { name, value, .. } => format!("{name}={value}"),
            TokenKind::Semicolon => ";".to_owned(),
        }
    }
}

/// A line's tokens, and its comment without the `#`.
pub struct Lexed {
    /// The tokens in order.
    pub tokens: Vec<Token>,
    /// The comment, if any.
    pub comment: Option<String>,
    /// The column after the last token.
    pub end: u32,
}

/// The reason why a line cannot be split into tokens.
#[derive(Debug)]
pub struct LexError {
    /// The 1-based column, in characters.
    pub column: u32,
    /// The message for the user.
    pub what: &'static str,
}

struct Scanner<'a> {
    letters: std::iter::Peekable<std::str::Chars<'a>>,
    /// The column of the next character.
    column: u32,
}

impl Scanner<'_> {
    fn peek(&mut self) -> Option<char> {
        self.letters.peek().copied()
    }

    fn next(&mut self) -> Option<char> {
        self.column += 1;
        self.letters.next()
    }

    /// Consumes a string with both of its quotes.
    fn quoted(&mut self) -> Result<String, LexError> {
        let opened = self.column;
        self.next();
        let mut text = String::new();
        loop {
            match self.next() {
                Some('"') => return Ok(text),
                Some('\\') => match self.next() {
                    Some('n') => text.push('\n'),
                    Some('t') => text.push('\t'),
                    Some('r') => text.push('\r'),
                    Some('0') => text.push('\0'),
                    Some(plain @ ('"' | '\\')) => text.push(plain),
                    _ => {
                        let what = "expected one of \\\" \\\\ \\n \\t \\r \\0 after a backslash";
                        return Err(LexError { column: self.column - 1, what });
                    }
                },
                Some(letter) => text.push(letter),
                None => {
                    let what = "expected a closing `\"`: this quote is never closed";
                    return Err(LexError { column: opened, what });
                }
            }
        }
    }
}

fn is_setting_name(text: &str) -> bool {
    is_identifier(text, "-") || crate::flags::is_variable(text)
}

/// Whether a text begins with an ASCII letter, and has only letters, digits and characters of
/// `punctuation`.
pub(crate) fn is_identifier(text: &str, punctuation: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

/// Tokenizes a line. Fails on a quote that is not closed, and on an unknown escape.
pub(crate) fn lex(line: &str) -> Result<Lexed, LexError> {
    let mut scanner = Scanner { letters: line.chars().peekable(), column: 1 };
    let mut tokens = Vec::new();
    let mut end = 1;
    while let Some(letter) = scanner.peek() {
        let column = scanner.column;
        match letter {
            letter if letter.is_whitespace() => {
                scanner.next();
                continue;
            }
            '#' => {
                let comment: String = scanner.letters.skip(1).collect();
                return Ok(Lexed { tokens, comment: Some(comment.trim_end().to_owned()), end });
            }
            ';' => {
                scanner.next();
                tokens.push(Token { column, kind: TokenKind::Semicolon });
            }
            '"' => tokens.push(Token { column, kind: TokenKind::Quoted(scanner.quoted()?) }),
            _ => tokens.push(Token { column, kind: word(&mut scanner)? }),
        }
        end = scanner.column;
    }
    Ok(Lexed { tokens, comment: None, end })
}

/// Reads a word, or a setting if the word begins with `name=`.
fn word(scanner: &mut Scanner<'_>) -> Result<TokenKind, LexError> {
    let mut text = String::new();
    while scanner.peek().is_some_and(|next| !next.is_whitespace() && !matches!(next, ';' | '"')) {
        text.extend(scanner.next());
    }
    let setting = text.split_once('=').filter(|(name, _)| is_setting_name(name));
    let value = setting.map_or(&*text, |(_, value)| value);
    if value.starts_with(OTHER_QUOTES) {
        let what = "only straight double quotes (\") enclose a text. If this character is part \
                    of the text, put the whole text in those";
        return Err(LexError { column: scanner.column - value.chars().count() as u32, what });
    }
    let Some((name, value)) = setting else { return Ok(TokenKind::Word(text)) };
    let quoted = value.is_empty() && scanner.peek() == Some('"');
    let value = if quoted { scanner.quoted()? } else { value.to_owned() };
    Ok(TokenKind::Setting { name: name.to_owned(), value, quoted })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_splits_into_words_strings_settings_and_a_comment() {
        let lexed = lex("put \"a key\" v=1 x=\"y z\" ; | -> # why").expect("legal");
        let shown: Vec<String> = lexed
            .tokens
            .iter()
            .map(|token| format!("{}:{}", token.column, token.kind.show()))
            .collect();
        assert_eq!(shown, ["1:put", "5:\"a key\"", "13:v=1", "17:x=y z", "25:;", "27:|", "29:->"]);
        assert_eq!(lexed.comment.as_deref(), Some(" why"));
    }

    #[test]
    fn other_quotes_are_refused_at_the_start_of_a_text() {
        for (line, column) in [("get 'k'", 5), ("expect n1 log=“a b”", 15), ("put k `v`", 7)] {
            assert_eq!(lex(line).err().map(|error| error.column), Some(column), "{line}");
        }
        assert!(lex("put it's \"'v'\" # 'why'").is_ok());
    }

    #[test]
    fn unclosed_quotes_and_unknown_escapes_are_reported_with_their_column() {
        assert_eq!(lex("put \"a").err().map(|error| error.column), Some(5));
        assert_eq!(lex("put \"a\\q\"").err().map(|error| error.column), Some(8));
    }
}
