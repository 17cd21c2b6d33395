//! Builds larger syntaxes from smaller ones: settings, optional parts, lists and validation.

use super::{Parse, Parsed, Parser, Syntax, invalid};

/// Implements `Syntax` for a tuple struct that wraps another syntax `S` in the field `$inner`.
macro_rules! wraps {
    ($name:ident.$inner:tt -> $value:ty; $($method:item)+) => {
        impl<S: Syntax<Value: Clone + PartialEq>> Syntax for $name<S> {
            type Value = $value;
            $($method)+
            fn words(&self) -> Vec<&'static str> {
                self.$inner.words()
            }
        }
    };
}

/// A setting, `name=value`. A statement's settings may come in any order.
pub(crate) struct Set<S>(pub &'static str, pub S);

wraps! { Set.1 -> S::Value;
    fn parse(&self, parser: &mut Parser) -> Parsed<S::Value> {
        let token = parser.take_setting(self.0, parser.settings_len())?;
        parser.value_of(token, &self.1)
    }

    fn print(&self, value: &S::Value) -> String {
        format!(" {}={}", self.0, self.1.text(value))
    }
}

/// An optional part.
pub(crate) struct Opt<S>(pub S);

wraps! { Opt.0 -> Option<S::Value>;
    fn parse(&self, parser: &mut Parser) -> Parsed<Self::Value> {
        parser.optional(&self.0)
    }

    fn print(&self, value: &Self::Value) -> String {
        value.iter().map(|value| self.0.print(value)).collect()
    }
}

/// An optional part with its default. The printer leaves the default out.
pub(crate) struct Or<S: Syntax>(pub S, pub S::Value);

wraps! { Or.0 -> S::Value;
    fn parse(&self, parser: &mut Parser) -> Parsed<S::Value> {
        Ok(parser.optional(&self.0)?.unwrap_or_else(|| self.1.clone()))
    }

    fn print(&self, value: &S::Value) -> String {
        if *value == self.1 { String::new() } else { self.0.print(value) }
    }
}

/// An optional part with its default. The printer writes the default out.
pub(crate) struct OrShown<S: Syntax>(pub S, pub S::Value);

wraps! { OrShown.0 -> S::Value;
    fn parse(&self, parser: &mut Parser) -> Parsed<S::Value> {
        Ok(parser.optional(&self.0)?.unwrap_or_else(|| self.1.clone()))
    }

    fn print(&self, value: &S::Value) -> String {
        self.0.print(value)
    }
}

/// A list of at least one item. An item must read at least one token, or the list never ends.
pub(crate) struct Many<S>(pub S);

wraps! { Many.0 -> Vec<S::Value>;
    fn parse(&self, parser: &mut Parser) -> Parsed<Self::Value> {
        let mut items = vec![self.0.parse(parser)?];
        while let Some(item) = parser.optional(&self.0)? {
            items.push(item);
        }
        Ok(items)
    }

    fn print(&self, items: &Self::Value) -> String {
        let items: Vec<String> = items.iter().map(|item| self.0.text(item)).collect();
        format!(" {}", items.join(" "))
    }
}

/// A part, a condition on its value, and the error message for a value that fails the condition.
pub(crate) struct Check<S: Syntax>(pub S, pub fn(&S::Value) -> bool, pub &'static str);

wraps! { Check.0 -> S::Value;
    fn parse(&self, parser: &mut Parser) -> Parsed<S::Value> {
        let Check(part, is_valid, message) = self;
        let column = parser.column();
        let value = part.parse(parser)?;
        if is_valid(&value) { Ok(value) } else { invalid(column, *message) }
    }

    fn print(&self, value: &S::Value) -> String {
        self.0.print(value)
    }
}

/// Like [`Check`], for a condition that needs the declared names or builds its own message.
pub(crate) struct Then<S: Syntax>(pub S, pub fn(&Parser, &S::Value) -> Valid);

/// The result of a validation. The error is a message for the user.
pub(crate) type Valid = Result<(), String>;

wraps! { Then.0 -> S::Value;
    fn parse(&self, parser: &mut Parser) -> Parsed<S::Value> {
        let Then(part, validate) = self;
        let column = parser.column();
        let value = part.parse(parser)?;
        match validate(parser, &value) {
            Ok(()) => Ok(value),
            Err(message) => invalid(column, message),
        }
    }

    fn print(&self, value: &S::Value) -> String {
        self.0.print(value)
    }
}

/// A syntax with a hand-written parser and printer, for what the others cannot express.
/// Each field implements the method of [`Syntax`] that has its name.
pub(crate) struct Custom<T> {
    pub parse: Parse<T>,
    pub print: fn(&T) -> String,
    pub words: fn() -> Vec<&'static str>,
}

/// A [`Custom`] syntax that has no fixed words.
pub(crate) const fn custom<T>(parse: Parse<T>, print: fn(&T) -> String) -> Custom<T> {
    Custom { parse, print, words: Vec::new }
}

/// A field that scripts do not write. The parser gives it the default of its type.
pub(crate) const fn unwritten<T: Default>() -> Custom<T> {
    custom(|_| Ok(T::default()), |_| String::new())
}

impl<T> Syntax for Custom<T> {
    type Value = T;

    fn parse(&self, parser: &mut Parser) -> Parsed<T> {
        (self.parse)(parser)
    }

    fn print(&self, value: &T) -> String {
        (self.print)(value)
    }

    fn words(&self) -> Vec<&'static str> {
        (self.words)()
    }
}
