//! Finds the choices in a file's text, without reading its statements.

use std::fmt;
use std::ops::Range;

use crate::SyntaxError;
use crate::value::{value_for, word_for};

/// Stands for one member's name. Its group of lines is repeated for each member.
pub const EACH: &str = "${each}";
/// Stands for the names of all members.
pub const MEMBERS: &str = "${members}";
/// The largest count in a mark like `20x`. It keeps a typo from expanding to a huge script.
const TIMES_MAX: u64 = 1_000;

/// A file's lines, and the groups of lines that are included or left out together.
#[derive(Clone, Debug, Default)]
pub struct Source {
    pub lines: Vec<SourceLine>,
    pub groups: Vec<Group>,
}

/// The indexes of a line and of its `and` lines. An `either` has one more range for each `or`.
pub type Group = Vec<Range<usize>>;

/// A line of the file, before its choices are made.
#[derive(Clone, Debug)]
pub struct SourceLine {
    /// The 1-based line number.
    pub number: u32,
    pub mark: Mark,
    /// The text between the mark and the comment, with single spaces.
    pub text: String,
    /// `text`, split into characters and choices. Empty for a blank line and for `profile`.
    pub pieces: Vec<Piece>,
    /// The comment, without the `#`.
    pub comment: Option<String>,
}

/// A line's first word, if that is not part of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    Plain,
    Optional,
    Times(u64),
    Either,
    Or,
    And,
    Profile,
}

const MARKS: [(&str, Mark); 5] = [
    ("?", Mark::Optional),
    ("either", Mark::Either),
    ("or", Mark::Or),
    ("and", Mark::And),
    ("profile", Mark::Profile),
];

/// A part of a statement, with its column.
#[derive(Clone, Debug)]
pub enum Piece {
    /// A character that is the same for every seed.
    Letter(u32, char),
    /// `{a|b}`, with the pieces of each alternative. The column is that of the `{`.
    Choice(u32, Vec<Vec<Piece>>),
}

/// A character of a line.
struct Letter {
    column: u32,
    letter: char,
    /// The character follows an opening quote. This includes the closing quote.
    is_quoted: bool,
}

impl Source {
    /// Reads the marks and the choices of all lines. Fails at the first one that is malformed.
    pub fn read(file: &str, text: &str) -> Result<Source, SyntaxError> {
        let mut source = Source::default();
        for (number, line) in (1..).zip(text.lines()) {
            let line = SourceLine::read(number, line).map_err(|column| {
                SyntaxError::invalid(file, number, column, "this choice has no closing `}`")
            })?;
            source.add(line).map_err(|what| SyntaxError::invalid(file, number, 1, what))?;
        }
        for group in &source.groups {
            let SourceLine { number, mark, .. } = source.lines[group[0].start];
            if mark == Mark::Either && group.len() == 1 {
                return Err(SyntaxError::invalid(file, number, 1, "`either` has no `or` below it"));
            }
        }
        Ok(source)
    }

    /// Adds a line to the last group if it is an `or`, an `and` or blank, and otherwise begins a
    /// group. Fails with a message if the line's mark is not allowed here.
    fn add(&mut self, line: SourceLine) -> Result<(), String> {
        match line.mark {
            Mark::Profile if self.lines.iter().any(|above| !above.is_blank()) => {
                return Err("`profile` must be the first statement of its file".to_owned());
            }
            Mark::Plain | Mark::Profile => {}
            mark if line.text.is_empty() => {
                return Err(format!("expected a statement after `{mark}`"));
            }
            Mark::Times(count) if !(1..=TIMES_MAX).contains(&count) => {
                return Err(format!("expected `1x` to `{TIMES_MAX}x`, found `{count}x`"));
            }
            _ => {}
        }
        let own = self.lines.len()..self.lines.len() + 1;
        let above = self.groups.last_mut().map(|group| (&self.lines[group[0].start], group));
        // A group that begins with a blank line or with `profile` cannot be joined.
        match (line.mark, above.filter(|(first, _)| !first.pieces.is_empty())) {
            (Mark::Or, Some((first, group))) if first.mark == Mark::Either => group.push(own),
            (Mark::Or, _) => return Err("`or` has no `either` above it".to_owned()),
            (Mark::And, None) => return Err("`and` has no statement above it".to_owned()),
            (mark, Some((_, group))) if mark == Mark::And || line.is_blank() => {
                group.last_mut().expect("no group is empty").end = own.end;
            }
            _ => self.groups.push(Vec::from([own])),
        }
        self.lines.push(line);
        Ok(())
    }
}

impl SourceLine {
    /// Fails with the column of a `{` that is not closed.
    fn read(number: u32, line: &str) -> Result<SourceLine, u32> {
        let (letters, comment) = split_comment(line);
        let word: String = letters
            .iter()
            .map(|letter| letter.letter)
            .take_while(|letter| *letter != ' ')
            .collect();
        let times = word.strip_suffix('x').and_then(|count| count.parse().ok()).map(Mark::Times);
        let mark = value_for(&MARKS, &word).or(times);
        // The mark and the space after it are no part of the statement.
        let letters = letters.get(mark.map_or(0, |_| word.len() + 1)..).unwrap_or_default();
        let pieces = if mark == Some(Mark::Profile) { Vec::new() } else { find_choices(letters)? };
        let text = letters.iter().map(|letter| letter.letter).collect();
        Ok(SourceLine { number, mark: mark.unwrap_or(Mark::Plain), text, pieces, comment })
    }

    fn is_blank(&self) -> bool {
        self.mark == Mark::Plain && self.text.is_empty()
    }

    /// Whether the line mentions `${each}` or `${members}`.
    pub fn names_members(&self) -> bool {
        self.text.contains(EACH) || self.text.contains(MEMBERS)
    }

    /// Whether the line's statement is the same for every seed.
    pub fn is_literal(&self) -> bool {
        !self.names_members() && self.pieces.iter().all(|piece| matches!(piece, Piece::Letter(..)))
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mark::Times(count) => write!(f, "{count}x"),
            _ => f.write_str(word_for(&MARKS, self)),
        }
    }
}

/// Splits off a line's comment, and leaves single spaces between its words. Quotes and comments
/// must be found as `crate::lexer` finds them: a `#` begins a comment only where a token can begin.
fn split_comment(line: &str) -> (Vec<Letter>, Option<String>) {
    let mut letters = Vec::<Letter>::new();
    let mut comment = None;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (column, (at, letter)) in (1..).zip(line.char_indices()) {
        let before = letters.last().map_or(' ', |last| last.letter);
        if !is_quoted && letter == '#' && matches!(before, ' ' | ';' | '"') {
            comment = Some(line[at + 1..].to_owned());
            break;
        } else if is_quoted || !letter.is_whitespace() {
            letters.push(Letter { column, letter, is_quoted });
        } else if before != ' ' {
            letters.push(Letter { column, letter: ' ', is_quoted });
        }
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = is_quoted && letter == '\\' && !is_escaped;
    }
    letters.pop_if(|last| last.letter == ' ');
    (letters, comment)
}

/// A `{` whose `}` has not been read.
struct OpenBrace {
    column: u32,
    /// The index of the brace among the pieces of its line.
    index: usize,
    /// The alternatives that a `|` has ended so far.
    alternatives: Vec<Vec<Piece>>,
}

/// Finds the choices. Braces without a `|`, as in `${n1.peer}`, are ordinary text. Fails with the
/// column of a choice that is not closed.
fn find_choices(letters: &[Letter]) -> Result<Vec<Piece>, u32> {
    let mut pieces = Vec::new();
    let mut open = Vec::<OpenBrace>::new();
    for (at, &Letter { column, letter, is_quoted }) in letters.iter().enumerate() {
        match (letter, open.last_mut()) {
            _ if is_quoted => {}
            ('{', _) => {
                open.push(OpenBrace { column, index: pieces.len(), alternatives: Vec::new() });
            }
            // After a space, `|` separates the sides of a link: `partition n1 | n2`.
            ('|', Some(brace)) if letters[at - 1].letter != ' ' => {
                brace.alternatives.push(pieces.split_off(brace.index + 1));
                continue;
            }
            ('}', _) => {
                if let Some(OpenBrace { column, index, mut alternatives }) = open.pop()
                    && !alternatives.is_empty()
                {
                    alternatives.push(pieces.split_off(index + 1));
                    pieces[index] = Piece::Choice(column, alternatives);
                    continue;
                }
            }
            _ => {}
        }
        pieces.push(Piece::Letter(column, letter));
    }
    match open.iter().find(|brace| !brace.alternatives.is_empty()) {
        Some(unclosed) => Err(unclosed.column),
        None => Ok(pieces),
    }
}
