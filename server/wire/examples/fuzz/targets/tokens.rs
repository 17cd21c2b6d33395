//! The fuzz target for authentication tokens.

use std::sync::Arc;

use detcd::auth::{Caller, SignedTokens, Tokens};
use detcd::config::tokens::{Signatures, TokenKind, parse};
use detcd::time::Wall;

/// Accepts every signature, so that damaged claims are read too.
struct Unchecked;

impl Signatures for Unchecked {
    fn method(&self) -> &str {
        "HS256"
    }

    fn sign(&self, _: &[u8]) -> Option<Vec<u8>> {
        Some(vec![7])
    }

    fn verify(&self, _: &[u8], _: &[u8]) -> bool {
        true
    }
}

fn signed() -> SignedTokens {
    let kind = parse("jwt,sign-method=HS256", |_| Ok(Vec::new()), &mut Vec::new());
    let Ok(TokenKind::Signed(options)) = kind else { panic!("the flag is valid") };
    SignedTokens::new(options.signer(Arc::new(Unchecked)))
}

/// One of each kind.
pub fn seeds() -> Vec<Vec<u8>> {
    let caller = Caller { user: "anna".to_owned(), revision: 7 };
    let token = signed().issue(&caller, Wall::from_unix_nanos(0)).expect("it signs");
    vec![token.into(), format!("word.{}", u64::MAX).into()]
}

/// Only an accepted token names a user, and none is of both kinds.
pub fn token(bytes: &[u8]) {
    let mut tokens = signed();
    let is_accepted = tokens.verify(bytes, Wall::from_unix_nanos(0)).is_ok();
    assert_eq!(tokens.caller(bytes).is_ok(), is_accepted);
    assert!(Tokens::index(bytes).is_none() || !is_accepted);
}
