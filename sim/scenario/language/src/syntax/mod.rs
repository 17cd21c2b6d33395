//! Describes a piece of syntax once, for both the parser and the printer.
//!
//! A [`Syntax`] reads a value from a line and prints the value back. `values` has the syntaxes of
//! single words, and `combinators` builds larger syntaxes from smaller ones. The macro [`syntax!`]
//! builds a [`Table`] of alternatives. The statements themselves are in `crate::statements`.

mod combinators;
mod cursor;
mod state;
mod values;

pub(crate) use combinators::*;
pub(crate) use cursor::{Failure, Parsed, invalid};
pub(crate) use state::Parser;
pub use state::Vocabulary;
pub(crate) use values::*;

use crate::ast::Target;
use crate::capability::Capability;

/// How values of one type are written in a script.
pub(crate) trait Syntax {
    type Value;

    /// Reads a value from the rest of the line.
    fn parse(&self, parser: &mut Parser) -> Parsed<Self::Value>;

    /// The canonical text of a value, with a space before each word.
    fn print(&self, value: &Self::Value) -> String;

    /// The fixed words that may occur in the text. Editors highlight them.
    fn words(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// The canonical text of a value, without the leading space.
    fn text(&self, value: &Self::Value) -> String {
        self.print(value).trim_start().to_owned()
    }
}

/// One line of `detsim list statements`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Example {
    /// A valid statement in canonical form.
    pub text: &'static str,
    /// What that statement does.
    pub meaning: &'static str,
    /// Other tools' words for it. The error for such a word suggests this example.
    pub synonyms: &'static [&'static str],
}

impl Example {
    /// The statement's first word.
    pub fn keyword(&self) -> &'static str {
        self.text.split(' ').next().unwrap_or_default()
    }
}

/// Where a statement may stand in a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// Above `cluster`, and not in a `repeat`.
    AboveCluster,
    /// Above or below `cluster`, and not in a `repeat`.
    Setup,
    /// Below `cluster`, and not in a `repeat`.
    Declaration,
    /// Anywhere below `cluster`. This is the default.
    Body,
}

/// What the help, the grammar and error messages need to know about an entry of a table.
pub(crate) struct Form {
    /// The fixed word with which the entry begins, if it has one.
    pub keyword: Option<&'static str>,
    pub place: Place,
    pub examples: &'static [Example],
    pub words: fn() -> Vec<&'static str>,
}

/// A function that reads a `T` from the rest of the line.
pub(crate) type Parse<T> = fn(&mut Parser) -> Parsed<T>;

/// All the ways to write a `T`. The macro [`syntax!`] fills in the fields.
pub(crate) struct Table<T: 'static> {
    pub forms: &'static [Form],
    pub parsers: &'static [Parse<T>],
    pub print: fn(&T) -> String,
    pub needs: fn(&T) -> Vec<Capability>,
    pub members: fn(&T) -> Vec<&Target>,
}

impl<T> Table<T> {
    /// The words with which the entries begin.
    pub fn keywords(&self) -> Vec<&'static str> {
        self.forms.iter().filter_map(|form| form.keyword).collect()
    }
}

impl<T> Syntax for Table<T> {
    type Value = T;

    fn parse(&self, parser: &mut Parser) -> Parsed<T> {
        parser.longest(self.parsers)
    }

    fn print(&self, value: &T) -> String {
        (self.print)(value)
    }

    fn words(&self) -> Vec<&'static str> {
        self.forms.iter().flat_map(|form| (form.words)()).collect()
    }
}

/// Defines a [`Table`]. An entry looks like this:
///
/// ```text
/// "power-loss all" or "poweroff": "cuts the power of hosts"
/// Action::PowerLoss(targets) = ["power-loss" {targets: TARGETS}], needs [PowerLoss];
/// ```
///
/// The first line is an [`Example`], with its synonyms and its meaning. An entry may have any
/// number of examples. Left of `=` is the value, which the parser constructs and the printer
/// matches, so a variant without an entry does not compile. Right of `=` is the text: fixed words,
/// and the [`Syntax`] of each field or tuple of fields. Optional clauses follow, in this order:
///
/// * `if CONDITION`: the line is incomplete unless the fields meet the condition.
/// * `place PLACE`: the [`Place`] of the statement.
/// * `needs CAPABILITIES`: what a world must be able to do to run the statement.
/// * `members TARGETS`: the targets that must be members, and cannot be applications.
///
/// If several entries match a line, the parser chooses the one that reads the most tokens.
macro_rules! syntax {
    ($visibility:vis const $name:ident: $type:ty; $(
        $($example:literal $(or $($synonym:literal)+)? : $meaning:literal)*
        $($path:ident)::+ $(($($tuple:tt)*))? $({$($fields:tt)*})? = [$($piece:tt)*]
        $(, if $condition:expr)? $(, place $place:ident)?
        $(, needs $needs:expr)? $(, members $members:expr)?;
    )+) => {
        #[allow(unused_variables)]
        $visibility const $name: Table<$type> = Table {
            forms: &[$(Form {
                keyword: syntax!(@keyword $($piece)*),
                place: syntax!(@first $(Place::$place,)? Place::Body),
                examples: &[$(Example {
                    text: $example,
                    meaning: $meaning,
                    synonyms: &[$($($synonym),+)?],
                }),*],
                words: || [Vec::new(), $(syntax!(@words $piece)),*].concat(),
            }),+],
            parsers: &[$(|parser| {
                $(syntax!(@parse parser $piece);)*
                $(let is_complete = $condition;
                if !is_complete {
                    return Err(Failure::Mismatch);
                })?
                Ok($($path)::+ $(($($tuple)*))? $({$($fields)*})?)
            }),+],
            print: |value| match value {$(
                $($path)::+ $(($($tuple)*))? $({$($fields)*})? =>
                    ["", $(syntax!(@print $piece)),*].concat(),
            )+},
            needs: |value| match value {$(
                $($path)::+ $(($($tuple)*))? $({$($fields)*})? =>
                    syntax!(@first $(Vec::from_iter($needs),)? Vec::new()),
            )+},
            members: |value| match value {$(
                $($path)::+ $(($($tuple)*))? $({$($fields)*})? =>
                    syntax!(@first $(Vec::from_iter($members),)? Vec::new()),
            )+},
        };
    };
    (@first $first:expr $(, $default:expr)?) => { $first };
    (@keyword $word:literal $($rest:tt)*) => { Some($word) };
    (@keyword $($rest:tt)*) => { None };
    (@parse $parser:ident $word:literal) => { $parser.must_take($word)? };
    (@parse $parser:ident {$field:tt: $part:expr}) => { let $field = $part.parse($parser)?; };
    (@print $word:literal) => { concat!(" ", $word) };
    (@print {$field:ident: $part:expr}) => { $part.print($field).as_str() };
    (@print {($($field:ident),+): $part:expr}) => {
        $part.print(&($($field.to_owned()),+)).as_str()
    };
    (@words $word:literal) => { vec![$word] };
    (@words {$field:tt: $part:expr}) => { $part.words() };
}

pub(crate) use syntax;
