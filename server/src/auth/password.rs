//! Passwords as the log and the database have them: hashed with bcrypt, as etcd writes it.

use bcrypt::Version;

use crate::api::ApiError;

/// bcrypt looks at no more of a password than this.
const BYTES_MAX: usize = 72;

/// What may be asked of `hash` (`--bcrypt-cost`); anything else is etcd's usual cost.
const COSTS: std::ops::RangeInclusive<u64> = 4..=31;
const COST_USUAL: u32 = 10;

/// Hashes a password: twice as much work with every step of `cost`.
pub fn hash(password: &str, cost: u64, salt: [u8; 16]) -> Result<String, ApiError> {
    if password.len() > BYTES_MAX {
        return Err(ApiError::PasswordTooLong);
    }
    let cost = if COSTS.contains(&cost) { cost as u32 } else { COST_USUAL };
    let parts = bcrypt::hash_with_salt(password, cost, salt).expect("the cost is one of bcrypt's");
    Ok(parts.format_for_version(Version::TwoA))
}

/// Whether it is the password of a hash.
pub fn verify(password: &str, hash: &[u8]) -> bool {
    let hash = std::str::from_utf8(hash).unwrap_or_default();
    bcrypt::verify(password, hash).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last hash was made by `golang.org/x/crypto/bcrypt`, which etcd uses.
    #[test]
    fn passwords_are_hashed_and_known_again() {
        let hash = hash("secret", 4, *b"0123456789abcdef").unwrap();
        assert!(hash.starts_with("$2a$04$"), "{hash}");
        assert!(verify("secret", hash.as_bytes()));
        assert!(!verify("Secret", hash.as_bytes()));
        assert!(!verify("", b""));
        let gos = b"$2a$04$JYBnql4ivbsQvHGXgtb6.OlyugkMq9p77N/3Bag8dK/eUAo8YfIwG";
        assert!(verify("correct horse", gos));
    }

    #[test]
    fn nothing_of_a_password_is_left_out() {
        assert!(hash(&"x".repeat(72), 4, [0; 16]).is_ok());
        assert_eq!(hash(&"x".repeat(73), 4, [0; 16]), Err(ApiError::PasswordTooLong));
    }
}
