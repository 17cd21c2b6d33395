//! The certificate chains that are presented to detcd and etcd. Each variation of a chain is listed
//! with etcd's verdict on a client that presents it. Variations are also combined at random.
//!
//! A verdict is `+` for accepted, `-` for rejected, and `!` for rejected by detcd alone.
//! With `?`, it depends on the version of TLS.

use std::sync::Arc;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use rustls::sign::CertifiedKey;

use super::forge::{
    BASIC, Chain, Hash, KEY_USAGE, Key, Link, Method, NAMES, UTF8, der, distinguished, general,
    oid, sequence,
};

const KEY_ID: &str = "2.5.29.14";
const NAME_CONSTRAINTS: &str = "2.5.29.30";
const POLICIES: &str = "2.5.29.32";
const ISSUER_KEY_ID: &str = "2.5.29.35";
const POLICY_CONSTRAINTS: &str = "2.5.29.36";
const SERVER: &str = "1.3.6.1.5.5.7.3.1";
const CLIENT: &str = "1.3.6.1.5.5.7.3.2";
const ANY: &str = "2.5.29.32.0";
const ONE: &str = "1.3.9999.1";
const UUID: &str = "2.25.329800735698586629295641978511506172918";

/// A chain that is ready to be presented.
pub struct Case {
    pub name: String,
    pub presented: Arc<CertifiedKey>,
    /// In PEM.
    pub trusted: String,
    pub verdict: Option<char>,
    /// It has an RSA key below 2,048 bits.
    pub is_weak: bool,
}

impl Case {
    pub fn new(name: String, chain: &Chain, verdict: Option<char>) -> Case {
        let (presented, trusted) = chain.issue();
        let is_weak = chain.links.iter().any(|link| link.key.name == "RSA-1024");
        Case { name, presented, trusted, verdict, is_weak }
    }
}

/// A change to one certificate, with the verdicts for the leaf, the intermediate and the root of
/// three. With `x` for the root, the certificate is malformed, and no server would load it.
/// Other places with `x` are not tried either.
type Variation = (&'static str, &'static str, fn(&mut Link));

const KEYS: &[Variation] = &[
    ("RSA-1024", "!!!", |it| it.key = Key::named("RSA-1024")),
    ("RSA-2048", "+++", |it| it.key = Key::named("RSA-2048")),
    ("RSA with exponent 3", "+++", |it| it.key = Key::named("RSA-2048-e3")),
    ("P-224", "?++", |it| it.key = Key::named("P-224")),
    ("P-384", "+++", |it| it.key = Key::named("P-384")),
    ("P-521", "+++", |it| it.key = Key::named("P-521")),
    ("Ed25519", "+++", |it| it.key = Key::named("Ed25519")),
    ("secp256k1", "--x", |it| it.key = Key::named("secp256k1")),
    ("compressed point", "--x", |it| it.key = Key::fresh().compressed()),
    ("signs with another key", "---", |it| it.wrong_key = Some(Key::fresh())),
    ("signs with SHA-1", "+--", |it| it.signs.hash = Hash::Sha1),
    ("signs with SHA-224", "+--", |it| it.signs.hash = Hash::Sha224),
    ("signs with SHA-384", "+++", |it| it.signs.hash = Hash::Sha384),
    ("signs with SHA-512", "+++", |it| it.signs.hash = Hash::Sha512),
    ("signs with RSA and SHA-1", "+--", |it| rsa(it, Hash::Sha1, None)),
    ("signs with RSA and SHA-384", "+++", |it| rsa(it, Hash::Sha384, None)),
    ("signs with RSA and SHA-512", "+++", |it| rsa(it, Hash::Sha512, None)),
    ("signs with PSS and SHA-256", "+++", |it| rsa(it, Hash::Sha256, Some(32))),
    ("signs with PSS and SHA-384", "+++", |it| rsa(it, Hash::Sha384, Some(48))),
    ("signs with PSS and SHA-512", "+++", |it| rsa(it, Hash::Sha512, Some(64))),
    ("signs with PSS and a long salt", "+--", |it| rsa(it, Hash::Sha256, Some(48))),
];

/// These sign slowly, so they are not combined with others.
const LONG_KEYS: &[Variation] = &[
    ("RSA-3072", "+++", |it| it.key = Key::named("RSA-3072")),
    ("RSA-5120", "+++", |it| it.key = Key::named("RSA-5120")),
    ("RSA-8192", "+++", |it| it.key = Key::named("RSA-8192")),
    ("RSA-8704", "x-+", |it| it.key = Key::named("RSA-8704")),
];

const FIELDS: &[Variation] = &[
    ("version 1", "+-+", |it| it.version = 1),
    ("version 2", "+-+", |it| it.version = 2),
    ("version 4", "--x", |it| it.version = 4),
    ("expired", "---", |it| it.years = [2001, 2002]),
    ("not yet valid", "---", |it| it.years = [2190, 2200]),
    ("valid from 1950 until 9999", "+++", |it| it.years = [1950, 9999]),
    ("serial 0", "+++", |it| it.serial = vec![0]),
    ("serial of 32 bytes", "+++", |it| it.serial = vec![0x55; 32]),
    ("negative serial", "--x", |it| it.serial = vec![0x80, 1]),
    ("padded serial", "--x", |it| it.serial = vec![0, 1]),
    ("PrintableString with *", "+++", |it| rename(it, 19, b"*")),
    ("PrintableString with _", "--x", |it| rename(it, 19, b"a_b")),
    ("T61String", "+++", |it| rename(it, 20, b"\xe9")),
    ("BMPString", "+++", |it| rename(it, 30, b"\0a")),
    ("UniversalString", "--x", |it| rename(it, 28, b"\0\0\0a")),
    ("invalid UTF-8", "--x", |it| rename(it, UTF8, b"\xe9")),
    ("another issuer's name", "--+", |it| it.issuer_name = Some(distinguished(&[der(UTF8, "a")]))),
];

const USAGES: &[Variation] = &[
    ("no extensions", "+--", |it| it.extensions.clear()),
    ("CA:FALSE", "+--", |it| it.set(BASIC, sequence(&[]))),
    ("CA:FALSE, spelled out", "+--", |it| it.set(BASIC, sequence(&[der(1, [0])]))),
    ("CA:FALSE with a path length", "+--", |it| it.set(BASIC, sequence(&[der(2, [3])]))),
    ("CA:TRUE, not critical", "+++", |it| it.set(BASIC, sequence(&[der(1, [0xff])]))),
    ("path length 0", "++-", |it| path_length(it, &[0])),
    ("path length 1", "+++", |it| path_length(it, &[1])),
    ("path length 1000", "+++", |it| path_length(it, &[3, 0xe8])),
    ("path length -1", "--x", |it| path_length(it, &[0xff])),
    ("keyCertSign", "+++", |it| it.set_critical(KEY_USAGE, der(3, [2, 0x04]))),
    ("digitalSignature", "+--", |it| it.set_critical(KEY_USAGE, der(3, [7, 0x80]))),
    ("keyEncipherment", "+--", |it| it.set(KEY_USAGE, der(3, [5, 0x20]))),
    ("empty key usage", "+++", |it| it.set(KEY_USAGE, der(3, [0]))),
    ("clientAuth", "+++", |it| usages(it, &[CLIENT])),
    ("serverAuth", "---", |it| usages(it, &[SERVER])),
    ("clientAuth and serverAuth", "+++", |it| usages(it, &[SERVER, ONE, CLIENT])),
    ("a UUID as a usage", "--x", |it| usages(it, &[SERVER, UUID, CLIENT])),
    ("anyExtendedKeyUsage", "+++", |it| usages(it, &["2.5.29.37.0"])),
    ("codeSigning", "---", |it| usages(it, &["1.3.6.1.5.5.7.3.3"])),
    ("server gated crypto", "---", |it| usages(it, &["2.16.840.1.113730.4.1"])),
    ("empty extended key usage", "+++", |it| usages(it, &[])),
    ("Netscape type: mail", "+++", |it| it.set("2.16.840.1.113730.1.1", der(3, [5, 0x20]))),
];

const EXTENSIONS: &[Variation] = &[
    ("unknown extension", "+++", |it| it.set("1.3.2147483647", der(5, []))),
    ("extension with a large number", "--x", |it| it.set("1.3.2147483648", der(5, []))),
    ("unknown critical extension", "---", |it| it.set_critical(ONE, der(5, []))),
    ("critical issuerAltName", "---", |it| it.set_critical("2.5.29.18", names(&["dns:a"]))),
    ("invalid issuerAltName", "+++", |it| it.set("2.5.29.18", der(5, []))),
    ("invalid key usage", "--x", |it| it.set(KEY_USAGE, der(5, []))),
    ("invalid extended key usage", "--x", |it| it.set("2.5.29.37", sequence(&[der(5, [])]))),
    ("an extension twice", "--x", |it| it.extensions.extend(vec![(ONE, false, der(5, [])); 2])),
    ("key identifier", "+++", |it| it.set(KEY_ID, der(4, "own"))),
    ("critical key identifier", "--x", |it| it.set_critical(KEY_ID, der(4, "own"))),
    ("wrong issuer's key identifier and serial", "+++", |link| {
        let parts = [der(0x80, "other"), der(0xa1, general("dir:a")), der(0x82, [9])];
        link.set(ISSUER_KEY_ID, sequence(&parts));
    }),
    ("critical issuer's key identifier", "--x", |it| it.set_critical(ISSUER_KEY_ID, names(&[]))),
    ("critical CRL distribution point", "+++", |link| {
        let point = der(0xa0, der(0xa0, general("uri:file:///list")));
        link.set_critical("2.5.29.31", sequence(&[sequence(&[point])]));
    }),
    ("critical authorityInfoAccess", "--x", |link| {
        let access = sequence(&[oid("1.3.6.1.5.5.7.48.2"), general("uri:file:///issuer")]);
        link.set_critical("1.3.6.1.5.5.7.1.1", sequence(&[access]));
    }),
    ("critical names", "+++", |it| it.set_critical(NAMES, names(&["ip:127.0.0.1", "dir:a"]))),
    ("critical otherName alone", "---", |it| it.set_critical(NAMES, names(&["other:1.3.9"]))),
    ("another address", "+++", |it| it.set(NAMES, names(&["ip:127.0.0.9"]))),
    ("no names", "+++", |it| it.set(NAMES, names(&[]))),
    ("names of all types", "+++", |it| it.set_names(&["dns:b.test", "email:a@b.test", "uri:a:b"])),
    ("DNS name beyond ASCII", "--x", |it| it.set_names(&["dns:é.test"])),
    ("address of 8 bytes", "--x", |it| it.set_names(&["ip:10.0.0.0/255.0.0.0"])),
    ("URI with a space", "--x", |it| it.set_names(&["uri:spiffe://a b/c"])),
    ("URI with an empty label", "--x", |it| it.set_names(&["uri:spiffe://a..test/c"])),
    ("permits loopback", "+++", |it| constrain(it, &["ip:127.0.0.0/255.0.0.0"], &[])),
    ("permits another network", "+--", |it| constrain(it, &["ip:10.0.0.0/255.0.0.0"], &[])),
    ("permits a domain", "+++", |it| constrain(it, &["dns:a.test"], &[])),
    ("excludes what it permits", "+--", |link| {
        constrain(link, &["ip:127.0.0.0/255.0.0.0"], &["ip:127.0.0.1/255.255.255.255"]);
    }),
    ("critical constraint on subjects", "---", |it| constrain(it, &["dir:a"], &[])),
    ("constraint on subjects", "+++", |it| it.set(NAME_CONSTRAINTS, subtrees(&["dir:a"], &[]))),
    ("empty name constraints", "--x", |it| constrain(it, &[], &[])),
    ("constraint with a gap in its mask", "--x", |link| {
        constrain(link, &[], &["ip:9.0.0.0/255.0.1.0"])
    }),
    ("constraint with an empty label", "--x", |it| constrain(it, &[], &["dns:a..test"])),
    ("constraint on URIs by address", "--x", |it| constrain(it, &[], &["uri:10.0.0.1"])),
    ("constraint with a bad mailbox", "--x", |it| constrain(it, &[], &["email:a..b@a.test"])),
    ("a policy twice", "--x", |it| policies(it, &[ONE, ONE])),
];

const POLICY: &[Variation] = &[
    ("a policy", "+++", |it| policies(it, &[ONE])),
    ("another policy", "+++", |it| policies(it, &[UUID])),
    ("anyPolicy", "+++", |it| policies(it, &[ANY])),
    ("a policy and anyPolicy", "+++", |it| policies(it, &[ONE, ANY])),
    ("requires a policy", "--+", |it| limit_policies(it, &[(0x80, 0)])),
    ("requires a policy after 1", "+-+", |it| limit_policies(it, &[(0x80, 1)])),
    ("requires a policy after 2", "+++", |it| limit_policies(it, &[(0x80, 2)])),
    ("requires a policy, unmapped", "--+", |it| limit_policies(it, &[(0x80, 0), (0x81, 0)])),
    ("inhibits mapping after 1", "+++", |it| limit_policies(it, &[(0x81, 1)])),
    ("inhibits anyPolicy", "+++", |it| it.set_critical("2.5.29.54", der(2, [0]))),
    ("inhibits anyPolicy after 1", "+++", |it| it.set_critical("2.5.29.54", der(2, [1]))),
    ("maps a policy", "+++", |it| map_policy(it, ONE, UUID)),
    ("maps another policy", "+++", |it| map_policy(it, UUID, ONE)),
    ("maps to anyPolicy", "+++", |it| map_policy(it, ONE, ANY)),
];

/// A change to what is presented and trusted, in a chain of three or more.
type Shape = (&'static str, char, fn(&mut Chain));

const SHAPES: &[Shape] = &[
    ("nothing trusted", '-', |it| it.trusted.clear()),
    ("the leaf trusted alone", '+', |it| it.trusted = vec![0]),
    ("the leaf trusted too", '+', |it| it.trusted.push(0)),
    ("the intermediate trusted alone", '+', |it| it.trusted = vec![1]),
    ("the intermediate trusted too", '+', |it| it.trusted.push(1)),
    ("the intermediate missing", '-', |it| it.presented = vec![0]),
    ("the root presented", '+', |it| it.presented.push(it.trusted[0])),
    ("the root presented, not trusted", '-', |it| it.presented.append(&mut it.trusted)),
    ("reversed and repeated", '+', |it| it.presented = vec![0, 2, 1, 1, 0]),
    ("leaf named as its issuer", '+', |it| it.links[0].subject = it.links[1].subject.clone()),
    ("intermediate named as its issuer", '+', |chain| {
        chain.links[1].subject = chain.links[2].subject.clone()
    }),
    ("empty subject", '+', |it| it.links[0].subject = distinguished(&[])),
    ("issuer in another string type", '-', |chain| {
        chain.links[0].issuer_name = Some(distinguished(&[der(19, &chain.links[1].name)]));
    }),
    ("a root's namesake first", '+', |it| trust_twin(it, |twin| twin.key = Key::fresh())),
    ("an expired root first", '+', |it| trust_twin(it, |twin| twin.years = [2001, 2002])),
    ("a constrained root first", '+', |it| trust_twin(it, |twin| usages(twin, &[ONE]))),
    ("an intermediate's namesake first", '+', |chain| {
        present_twin(chain, |twin| twin.key = Key::fresh())
    }),
    ("an expired intermediate first", '+', |it| present_twin(it, |twin| twin.years = [2001, 2002])),
    ("a constrained intermediate first", '+', |it| present_twin(it, |twin| usages(twin, &[ONE]))),
    ("a self-signed intermediate first", '+', |it| present_twin(it, |twin| twin.issuer = 1)),
    ("a malformed one besides", '-', |it| present_twin(it, |twin| twin.serial = vec![0x80])),
    ("CAs that sign each other", '-', |chain| {
        chain.links[2].issuer = 1;
        (chain.presented, chain.trusted) = (vec![0, 1, 2], Vec::new());
    }),
];

/// For each type of name: constraints, and names to hold against each of them.
const CONSTRAINED: [(&str, &[&str], &[&str]); 4] = [
    (
        "dns",
        &["a.test", ".A.test", "b.a.test", ""],
        &["a.test", "B.a.test", "ba.test", "*.a.test", "a.test."],
    ),
    (
        "email",
        &["a.test", ".a.test", "u@a.test"],
        &["u@A.test", "U@a.test", "u@b.a.test", "\"u\"@a.test", "u"],
    ),
    (
        "uri",
        &["a.test", ".a.test"],
        &["spiffe://a.test/u", "https://u@b.a.test:1", "a://b.test", "urn:a", "a://10.0.0.1"],
    ),
    (
        "ip",
        &["127.0.0.0/255.255.255.252", "::/ff00::"],
        &["127.0.0.3", "127.0.0.4", "::1", "fd00::1"],
    ),
];

fn rsa(link: &mut Link, hash: Hash, salt: Option<u8>) {
    (link.key, link.signs) = (Key::named("RSA-2048"), Method { hash, salt });
}

/// Gives the subject a last common name, of this string type.
pub fn rename(link: &mut Link, tag: u8, text: &[u8]) {
    link.subject = distinguished(&[der(UTF8, &link.name), der(tag, text)]);
}

fn path_length(link: &mut Link, length: &[u8]) {
    link.set_critical(BASIC, sequence(&[der(1, [0xff]), der(2, length)]));
}

fn list(texts: &[&str], encode: impl Fn(&str) -> Vec<u8>) -> Vec<Vec<u8>> {
    texts.iter().map(|text| encode(text)).collect()
}

fn usages(link: &mut Link, ids: &[&str]) {
    link.set("2.5.29.37", sequence(&list(ids, oid)));
}

fn names(names: &[&str]) -> Vec<u8> {
    sequence(&list(names, general))
}

fn subtrees(permitted: &[&str], excluded: &[&str]) -> Vec<u8> {
    sequence(&[(0xa0, permitted), (0xa1, excluded)].map(|(tag, bases)| match bases {
        [] => Vec::new(),
        _ => der(tag, list(bases, |base| names(&[base])).concat()),
    }))
}

fn constrain(link: &mut Link, permitted: &[&str], excluded: &[&str]) {
    link.set_critical(NAME_CONSTRAINTS, subtrees(permitted, excluded));
}

fn policies(link: &mut Link, ids: &[&str]) {
    link.set_critical(POLICIES, sequence(&list(ids, |id| sequence(&[oid(id)]))));
}

fn limit_policies(link: &mut Link, limits: &[(u8, u8)]) {
    let limits: Vec<_> = limits.iter().map(|(tag, limit)| der(*tag, [*limit])).collect();
    link.set_critical(POLICY_CONSTRAINTS, sequence(&limits));
}

fn map_policy(link: &mut Link, from: &str, to: &str) {
    link.set_critical("2.5.29.33", sequence(&[sequence(&[oid(from), oid(to)])]));
}

fn trust_twin(chain: &mut Chain, change: fn(&mut Link)) {
    let twin = chain.twin(chain.trusted[0], change);
    chain.trusted.insert(0, twin);
}

fn present_twin(chain: &mut Chain, change: fn(&mut Link)) {
    let twin = chain.twin(1, change);
    chain.presented.insert(1, twin);
}

fn vary(chain: &mut Chain, at: usize, (name, verdicts, change): &Variation) -> String {
    change(&mut chain.links[at]);
    chain.links[at].is_malformed |= verdicts.ends_with('x');
    format!("{name} at {at}")
}

struct Cases {
    all: Vec<Case>,
    random: ChaCha8Rng,
}

/// All cases. Those that are combined at random depend on the seed.
pub fn generate(seed: u64) -> Vec<Case> {
    let mut cases = Cases { all: Vec::new(), random: ChaCha8Rng::seed_from_u64(seed) };
    cases.add_variations();
    cases.add_name_constraints();
    (0..100).for_each(|_| cases.add_policies());
    (0..150).for_each(|_| cases.add_mixture());
    cases.all
}

impl Cases {
    /// `change` returns what it did.
    fn add(
        &mut self,
        length: usize,
        verdict: Option<char>,
        change: impl FnOnce(&mut Chain, &mut Cases) -> String,
    ) {
        let mut chain = Chain::new(self.all.len(), length);
        let name = format!("chain {} of {length}: {}", self.all.len(), change(&mut chain, self));
        self.all.push(Case::new(name, &chain, verdict));
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.next_u32() as usize % end
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.below(among.len())]
    }

    fn add_variations(&mut self) {
        for variation in [KEYS, LONG_KEYS, FIELDS, USAGES, EXTENSIONS, POLICY].concat() {
            for (at, verdict) in variation.1.chars().enumerate().filter(|(_, it)| *it != 'x') {
                let verdict = Some(verdict).filter(|it| *it != '?');
                self.add(3, verdict, |chain, _| vary(chain, at, &variation));
            }
        }
        // One certificate that is its own CA.
        for variation in [FIELDS, USAGES].concat().iter().filter(|it| !it.1.ends_with('x')) {
            self.add(1, variation.1.chars().next().filter(|it| *it == '+'), |chain, _| {
                vary(chain, 0, variation)
            });
        }
        for (name, verdict, change) in SHAPES {
            self.add(3, Some(*verdict), |chain, _| {
                change(chain);
                (*name).to_owned()
            });
        }
        for length in [1, 2, 4, 9, 20, 60] {
            self.add(length, Some('+'), |_, _| String::new());
        }
        self.add(110, Some('-'), |_, _| String::new());
    }

    fn add_name_constraints(&mut self) {
        for (kind, bases, names) in CONSTRAINED {
            for (base, name) in bases.iter().flat_map(|base| names.iter().map(move |it| (base, it)))
            {
                let base = format!("{kind}:{base}");
                let name = format!("{kind}:{name}");
                for (permitted, excluded) in [(&[&*base][..], &[][..]), (&[], &[&*base])] {
                    self.add(3, None, |chain, cases| {
                        let (below, above) = cases.pick(&[(0, 1), (0, 2), (1, 2)]);
                        chain.links[below].set_names(&[&name]);
                        constrain(&mut chain.links[above], permitted, excluded);
                        format!("{name} at {below}, {permitted:?} but not {excluded:?} at {above}")
                    });
                }
            }
        }
    }

    /// Every certificate has a policy, and the highest intermediate requires one.
    fn add_policies(&mut self) {
        let length = 3 + self.below(3);
        self.add(length, None, |chain, cases| {
            let mut done = vec![vary(chain, length - 2, &cases.pick(&POLICY[4..8]))];
            for at in 0..length - 1 {
                done.push(vary(chain, at, &cases.pick(&POLICY[..4])));
                done.push(vary(chain, at, &cases.pick(POLICY)));
            }
            if cases.below(4) == 0 {
                chain.links[1].subject = chain.links[2].subject.clone();
                done.push("self-issued at 1".to_owned());
            }
            done.join(", ")
        });
    }

    /// Most variations are drawn from those that are accepted alone, or few chains would pass.
    fn add_mixture(&mut self) {
        let length = 1 + self.below(5);
        self.add(length, None, |chain, cases| {
            let mut done = Vec::new();
            while done.len() < 5 {
                let group = cases.pick(&[KEYS, FIELDS, USAGES, EXTENSIONS, POLICY]);
                let variation = cases.pick(group);
                let at = cases.below(length);
                let role = if at == 0 {
                    0
                } else if at + 1 < length {
                    1
                } else {
                    2
                };
                if variation.1.as_bytes()[role] == b'+' || cases.below(5) == 0 {
                    done.push(vary(chain, at, &variation));
                }
            }
            if length >= 3 {
                let (name, _, change) = cases.pick(SHAPES);
                change(chain);
                done.push(name.to_owned());
            }
            done.join(", ")
        });
    }
}
