//! The tokens by which a member knows who calls: etcd's simple ones, which are random words with
//! the place in the log at which they were given (contract-api.md, section 6.4).
//!
//! Every member is told of each by the log and keeps it in memory, for as long as it is used.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::time::Monotonic;

/// Fewer are not worth being gone through for those that are out of date.
const KEPT_MIN: usize = 1_024;

/// The tokens that a member takes.
#[derive(Debug)]
pub struct Tokens {
    lifetime: Duration,
    known: BTreeMap<String, Login>,
    /// So many may be there before old ones are looked for.
    limit: usize,
}

#[derive(Debug)]
struct Login {
    user: String,
    until: Monotonic,
}

impl Tokens {
    /// Without any; each lives this long after it was used last.
    pub fn new(lifetime: Duration) -> Tokens {
        Tokens { lifetime, known: BTreeMap::new(), limit: KEPT_MIN }
    }

    /// The token that the entry at an index gives. Each member makes it by itself, and those of
    /// etcd name the last entry that they have applied: the one before.
    pub fn text(word: &str, index: u64) -> String {
        format!("{word}.{}", index.saturating_sub(1))
    }

    /// The index at which a token was given, if it looks like one.
    pub fn index(token: &[u8]) -> Option<u64> {
        let (_, index) = std::str::from_utf8(token).ok()?.split_once('.')?;
        index.parse::<u64>().ok()?.checked_add(1)
    }

    /// A user has logged in.
    pub fn add(&mut self, token: String, user: String, now: Monotonic) {
        if self.known.len() >= self.limit {
            self.known.retain(|_, login| login.until > now);
            self.limit = KEPT_MIN.max(self.known.len() * 2);
        }
        self.known.insert(token, Login { user, until: now.after(self.lifetime) });
    }

    /// Somebody brings a token: it lives longer by being used, or is forgotten if that is too late.
    pub fn touch(&mut self, token: &[u8], now: Monotonic) {
        let Ok(token) = std::str::from_utf8(token) else { return };
        match self.known.get_mut(token) {
            Some(login) if login.until > now => login.until = now.after(self.lifetime),
            _ => drop(self.known.remove(token)),
        }
    }

    /// Whose token it is, if it was not too old when it was last touched.
    pub fn user(&self, token: &[u8]) -> Option<&str> {
        let login = self.known.get(std::str::from_utf8(token).ok()?)?;
        Some(&login.user)
    }

    /// Takes no token of this user any more, or of anybody.
    pub fn forget(&mut self, user: Option<&str>) {
        self.known.retain(|_, login| user.is_some_and(|user| user != login.user));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Monotonic {
        Monotonic::ZERO.after(Duration::from_secs(second))
    }

    #[test]
    fn a_token_lives_as_long_as_it_is_used_and_its_user_may_log_in() {
        let mut tokens = Tokens::new(Duration::from_secs(10));
        for (token, user) in [("a.5", "anna"), ("b.6", "ben"), ("c.7", "anna")] {
            tokens.add(token.to_owned(), user.to_owned(), at(0));
        }
        let mut bring = |token: &str, second| {
            tokens.touch(token.as_bytes(), at(second));
            tokens.user(token.as_bytes()).map(str::to_owned)
        };
        assert_eq!(bring("a.5", 9).as_deref(), Some("anna"));
        assert_eq!(bring("a.5", 18).as_deref(), Some("anna"), "it was used");
        assert_eq!(bring("b.6", 10), None, "it was not");
        assert_eq!(bring("d.8", 0), None, "nobody was given it");
        tokens.add("b.9".to_owned(), "ben".to_owned(), at(18));
        tokens.forget(Some("anna"));
        assert_eq!((tokens.user(b"a.5"), tokens.user(b"b.9")), (None, Some("ben")));
        tokens.forget(None);
        assert_eq!(tokens.user(b"b.9"), None);
    }

    #[test]
    fn what_nobody_uses_is_not_kept_for_ever() {
        let mut tokens = Tokens::new(Duration::from_secs(10));
        for second in 0..10_000 {
            tokens.add(format!("t.{second}"), "anna".to_owned(), at(second));
        }
        assert!(tokens.known.len() <= KEPT_MIN, "{}", tokens.known.len());
    }

    #[test]
    fn a_token_says_where_it_was_given() {
        assert_eq!(Tokens::text("word", 18), "word.17");
        assert_eq!(Tokens::index(b"word.17"), Some(18));
        assert_eq!(Tokens::index(b"word"), None);
        assert_eq!(Tokens::index(b"word.x"), None);
        assert_eq!(Tokens::index(b"\xff.1"), None);
    }
}
