//! Password hashes as stored in the log and the database: bcrypt, in etcd's format.

use bcrypt::Version;

use crate::api::ApiError;

/// bcrypt ignores any bytes beyond this length.
const BYTES_MAX: usize = 72;

/// Valid values of `--bcrypt-cost`. Others fall back to etcd's default.
const COSTS: std::ops::RangeInclusive<u64> = 4..=31;
const DEFAULT_COST: u32 = 10;

/// Hashes a password. Each increment of `cost` doubles the work.
///
/// # Errors
///
/// If the password is longer than bcrypt takes.
pub fn hash(password: &str, cost: u64, salt: [u8; 16]) -> Result<String, ApiError> {
    if password.len() > BYTES_MAX {
        return Err(ApiError::PasswordTooLong);
    }
    let cost = if COSTS.contains(&cost) { cost as u32 } else { DEFAULT_COST };
    let parts = bcrypt::hash_with_salt(password, cost, salt).expect("the cost is one of bcrypt's");
    Ok(parts.format_for_version(Version::TwoA))
}

/// Whether the password matches the hash. Clients may supply hashes, and a malformed one matches no
/// password. As in etcd, only the first `BYTES_MAX` bytes of the password count.
pub fn verify(password: &str, hash: &[u8]) -> bool {
    let Ok(hash) = str::from_utf8(hash) else { return false };
    matches!(bcrypt::verify(password, hash), Ok(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last hash was made by `golang.org/x/crypto/bcrypt`, which etcd uses.
    #[test]
    fn passwords_are_hashed_and_verified() {
        let hash = hash("secret", 4, *b"0123456789abcdef").unwrap();
        assert!(hash.starts_with("$2a$04$"), "{hash}");
        assert!(verify("secret", hash.as_bytes()));
        assert!(!verify("Secret", hash.as_bytes()));
        assert!(!verify("", b""));
        let from_go = b"$2a$04$JYBnql4ivbsQvHGXgtb6.OlyugkMq9p77N/3Bag8dK/eUAo8YfIwG";
        assert!(verify("correct horse", from_go));
    }

    #[test]
    fn a_long_password_is_rejected_not_truncated() {
        assert!(hash(&"x".repeat(72), 4, [0; 16]).is_ok());
        assert_eq!(hash(&"x".repeat(73), 4, [0; 16]), Err(ApiError::PasswordTooLong));
    }
}
