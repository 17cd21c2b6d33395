//! etcd's simple tokens: a random string and the log index at which the token was issued
//! (contract-api.md, section 6.4).
//!
//! Every member learns of each token from the log and keeps it in memory while it is in use.

use std::collections::BTreeMap;
use std::time::Duration;

use super::KEPT_MIN;
use crate::time::Monotonic;

/// The tokens that a member accepts. This type has no `Debug`, because that would print them.
pub struct Tokens {
    lifetime: Duration,
    known: BTreeMap<String, Login>,
    /// The number of tokens that triggers the next sweep of expired ones.
    sweep_at: usize,
}

struct Login {
    user: String,
    expires: Monotonic,
}

impl Tokens {
    /// An empty set. Each token expires `lifetime` after its last use.
    pub fn new(lifetime: Duration) -> Tokens {
        Tokens { lifetime, known: BTreeMap::new(), sweep_at: KEPT_MIN }
    }

    /// The token issued by the entry at `index`. Each member derives it independently, and etcd
    /// members use their last applied index, which is `index - 1`.
    pub fn text(word: &str, index: u64) -> String {
        format!("{word}.{}", index.saturating_sub(1))
    }

    /// The index of the entry that issued a token, if the token is well-formed.
    pub fn index(token: &[u8]) -> Option<u64> {
        let (_, index) = str::from_utf8(token).ok()?.split_once('.')?;
        index.parse::<u64>().ok()?.checked_add(1)
    }

    /// Registers the token of a user who has logged in.
    pub fn add(&mut self, token: String, user: String, now: Monotonic) {
        if self.known.len() >= self.sweep_at {
            self.known.retain(|_, login| login.expires > now);
            self.sweep_at = KEPT_MIN.max(self.known.len() * 2);
        }
        self.known.insert(token, Login { user, expires: now.after(self.lifetime) });
    }

    /// Extends the lifetime of a token presented by a client, or removes it if it has expired.
    pub fn touch(&mut self, token: &[u8], now: Monotonic) {
        let Ok(token) = str::from_utf8(token) else { return };
        match self.known.get_mut(token) {
            Some(login) if login.expires > now => login.expires = now.after(self.lifetime),
            _ => {
                self.known.remove(token);
            }
        }
    }

    /// The token's user, if the token was valid at the last `touch`.
    pub fn user(&self, token: &[u8]) -> Option<&str> {
        let login = self.known.get(str::from_utf8(token).ok()?)?;
        Some(&login.user)
    }

    /// Invalidates a user's tokens.
    pub fn forget_user(&mut self, user: &str) {
        self.known.retain(|_, login| login.user != user);
    }

    /// Invalidates all tokens.
    pub fn forget_all(&mut self) {
        self.known.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Monotonic {
        Monotonic::ZERO.after(Duration::from_secs(second))
    }

    #[test]
    fn a_token_is_valid_until_it_goes_unused_or_is_invalidated() {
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
        tokens.forget_user("anna");
        assert_eq!((tokens.user(b"a.5"), tokens.user(b"b.9")), (None, Some("ben")));
        tokens.forget_all();
        assert_eq!(tokens.user(b"b.9"), None);
    }

    #[test]
    fn unused_tokens_are_evicted() {
        let mut tokens = Tokens::new(Duration::from_secs(10));
        for second in 0..10_000 {
            tokens.add(format!("t.{second}"), "anna".to_owned(), at(second));
        }
        assert!(tokens.known.len() <= KEPT_MIN, "{}", tokens.known.len());
    }

    #[test]
    fn a_token_encodes_its_log_index() {
        assert_eq!(Tokens::text("word", 18), "word.17");
        assert_eq!(Tokens::index(b"word.17"), Some(18));
        assert_eq!(Tokens::index(b"word"), None);
        assert_eq!(Tokens::index(b"word.x"), None);
        assert_eq!(Tokens::index(b"\xff.1"), None);
    }
}
