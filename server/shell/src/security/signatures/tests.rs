//! Tests of every signing method, and of invalid keys.

use rcgen::{
    CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519,
    SignatureAlgorithm,
};

use super::*;

/// A test-only key generated with `openssl`: the private key in PKCS #1, then the public key.
const RSA: &str = include_str!("rsa.pem");

/// The rest of the file of test keys, from the one with this name.
fn named(name: &str) -> &'static str {
    let all = include_str!("../../../tests/process/security/chains/keys.pem");
    all.split_once(&format!("# {name}\n")).unwrap().1
}

fn generated(algorithm: &'static SignatureAlgorithm) -> KeyPair {
    KeyPair::generate_for(algorithm).unwrap()
}

fn keys(method: &str, private: &[u8], public: &[u8]) -> Result<Keys, String> {
    let file = |path: &str, content: &[u8]| File { path: path.into(), content: content.into() };
    Keys::new(method, &file("private.pem", private), &file("public.pem", public))
}

fn refused(method: &str, private: &str, public: &str) -> String {
    keys(method, private.as_bytes(), public.as_bytes()).err().unwrap_or_default()
}

#[test]
fn signatures_of_every_method_verify() {
    let check = |method: &str, private: &str, public: &str| {
        let signs = keys(method, private.as_bytes(), public.as_bytes()).unwrap();
        let signature = signs.sign(b"a message").unwrap();
        let checks = match public {
            "" => signs,
            public => keys(method, b"", public.as_bytes()).unwrap(),
        };
        assert!(checks.verify(b"a message", &signature), "{method}");
        assert!(!checks.verify(b"another", &signature), "{method}");
        assert!(!checks.verify(b"a message", b""), "{method}");
        assert_eq!(checks.sign(b"a message").is_some(), public.is_empty(), "{method}");
    };
    for method in ["HS256", "HS384", "HS512"] {
        check(method, "a secret", "");
    }
    for method in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"] {
        check(method, RSA, RSA);
    }
    for name in ["RSA-2048-e3", "RSA-5120", "RSA-8192"] {
        check("RS256", named(name), named(name));
    }
    check("ES512", named("P-521"), named("P-521"));
    for (method, algorithm) in [
        ("ES256", &PKCS_ECDSA_P256_SHA256),
        ("ES384", &PKCS_ECDSA_P384_SHA384),
        ("EdDSA", &PKCS_ED25519),
    ] {
        let key = generated(algorithm);
        check(method, &key.serialize_pem(), &key.public_key_pem());
        let params = CertificateParams::new(Vec::new()).unwrap();
        check(method, &key.serialize_pem(), &params.self_signed(&key).unwrap().pem());
    }
}

/// The example of RFC 7515, appendix A.1.
#[test]
fn hmac_matches_the_rfc_example() {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    let secret = "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9\
                  CAow";
    let message = "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkz\
                   ODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
    let keys = keys("HS256", &BASE64.decode(secret).unwrap(), b"").unwrap();
    let signature = BASE64.encode(keys.sign(message.as_bytes()).unwrap());
    assert_eq!(signature, "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk");
}

/// The first error messages match etcd's.
#[test]
fn missing_invalid_and_mismatched_keys_are_rejected() {
    let key = generated(&PKCS_ECDSA_P256_SHA256);
    let other = generated(&PKCS_ECDSA_P256_SHA256);
    let key = key.serialize_pem();
    let other = other.public_key_pem();
    for method in ["HS256", "RS256", "ES256", "EdDSA"] {
        assert_eq!(refused(method, "", ""), "auth: missing key data");
    }
    for (method, private, public, why) in [
        ("ES256", &*key, &*other, "auth: public and private keys don't match: public.pem and"),
        ("RS256", "junk", "", "private.pem: failed to find a private key in PEM"),
        ("RS256", "", "junk", "public.pem: failed to find a public key in PEM"),
        ("RS256", "", &other, "public.pem: key is not a valid RSA public key"),
        ("ES256", RSA, "", "private.pem: key is not a valid ECDSA private key"),
        (
            "RS256",
            &key,
            "",
            "private.pem: key is not a valid RSA private key; generate one of 2048",
        ),
        ("RS256", named("RSA-1024"), "", "RSA private key; generate one of 2048 to 8192 bits"),
        ("RS256", "", named("RSA-1024"), "RSA public key; generate one of 2048 to 8192 bits"),
        ("EdDSA", &key, "", "private.pem: key is not a valid Ed25519 private key"),
        ("ES512", &key, "", "ECDSA private key; generate one on the curve P-521"),
        ("ES512", "", &other, "ECDSA public key; generate one on the curve P-521"),
    ] {
        let refused = refused(method, private, public);
        assert!(refused.contains(why), "{method}: {refused}");
    }
}
