//! Finds the settings that have no effect on a release, and what replaces them.
//!
//! The binary itself is asked which flags it has, so a patched one is judged correctly. No release
//! says which keys of a configuration file it knows; those are taken from detcd, whose tests
//! compare them with each release.

use detcd::config::CompatVersion;
use detcd::config::flags::{Effect, TABLE, file_keys};
use detsim::language::flags::{CONFIG_FILE, is_flag};
use detsim::world::Launch;
use detsim_deployment::{Deployment, Member, Setting, Source};
use detsim_servers::Server;

const GATES: &str = "feature-gates";

/// Variables that begin with `ETCD_`, and that etcd reads although they set no flag.
const NO_FLAGS: [&str; 3] = ["ETCD_VERIFY", "ETCD_UNSUPPORTED_ARCH", "ETCD_CLIENT_DEBUG"];

/// A setting that a server does not act on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ineffective {
    pub setting: Setting,
    /// What becomes of it, as the rest of a sentence about it.
    pub fate: String,
    /// The server exits because of it.
    pub is_fatal: bool,
    /// The flag that the server has in its place, with its value.
    pub successor: Option<(String, String)>,
}

/// The settings of all members that have no effect on a server, each once.
pub fn ineffective(deployment: &Deployment, server: &Server) -> Vec<Ineffective> {
    let mut all: Vec<Ineffective> = Vec::new();
    for member in &deployment.members {
        let repeated = member.overridden.iter().map(|setting| Ineffective {
            setting: setting.clone(),
            fate: "is overridden by a later flag of the same name".to_owned(),
            is_fatal: false,
            successor: None,
        });
        all.extend(
            member.written().into_iter().filter_map(|it| judge(member, it, server)).chain(repeated),
        );
    }
    all.sort();
    all.dedup_by(|one, other| {
        (&one.setting.place, &one.setting.name) == (&other.setting.place, &other.setting.name)
    });
    all
}

fn judge(member: &Member, setting: Setting, server: &Server) -> Option<Ineffective> {
    let (flag, version) = (setting.flag(), &server.version);
    if setting.source == Source::Variable
        && (!setting.name.starts_with("ETCD_") || NO_FLAGS.contains(&&*setting.name))
    {
        return None;
    }
    let is_known = match setting.source {
        Source::Key => knows_key(server, &setting),
        _ => has(server, &flag, &setting.value),
    };
    let fate = match setting.source {
        Source::Flag if !is_known => format!("makes {version} exit"),
        Source::Flag | Source::Variable if member.file_path().is_some() && flag != CONFIG_FILE => {
            "is ignored, as are all flags and variables beside a configuration file".to_owned()
        }
        // An empty value asks for the default.
        _ if setting.value.is_empty() => return None,
        Source::Variable if !is_known => format!("is ignored by {version}, which logs a warning"),
        Source::Key if !is_known => format!("is ignored by {version} without a word"),
        _ => unused(member, &flag)?.to_owned(),
    };
    let successor = (!is_known).then(|| successor(server, &flag, &setting.value)).flatten();
    let is_fatal = setting.source == Source::Flag && !is_known;
    Some(Ineffective { setting, fate, is_fatal, successor })
}

fn has(server: &Server, flag: &str, value: &str) -> bool {
    // A server that cannot be run fails the first step.
    server.has_flag(flag, value).unwrap_or(true)
}

fn knows_key(server: &Server, setting: &Setting) -> bool {
    let keys = file_keys(match server.release.map(|it| it.minor) {
        Some(..=5) => CompatVersion::V3_5,
        Some(6) => CompatVersion::V3_6,
        _ => CompatVersion::V3_7,
    });
    let is_ours = |flag: &str| TABLE.iter().any(|it| it.name == flag);
    match keys.iter().find(|key| key.path.eq_ignore_ascii_case(&setting.name)).map(|it| it.effect) {
        // An older patch may lack it.
        Some(Effect::Sets(flag)) => !is_ours(flag) || has(server, flag, &setting.value),
        Some(effect) => effect != Effect::Unused,
        None => {
            !is_ours(&setting.name) && !setting.name.contains('.') && has(server, &setting.name, "")
        }
    }
}

/// Why a flag that the server knows does nothing with the member's other settings.
fn unused(member: &Member, flag: &str) -> Option<&'static str> {
    let is_of_tls = |name: &str| {
        ["cert-file", "key-file", "trusted-ca-file", "client-cert-auth", "auto-tls"].contains(&name)
    };
    let has_https = |flag: &str| member.list(flag).iter().any(|url| url.starts_with("https:"));
    let serves_https = ["client", "client-http", "metrics"]
        .iter()
        .any(|it| has_https(&format!("listen-{it}-urls")));
    let is_off = |flag: &str| member.get(flag).is_none_or(|it| ["0", "false"].contains(&&*it));
    match flag.strip_prefix("peer-") {
        _ if is_off(flag) => None,
        Some(name)
            if is_of_tls(name)
                && !has_https("listen-peer-urls")
                && !member.get("initial-cluster")?.contains("https:") =>
        {
            Some("protects nothing, because no peer URL begins with https")
        }
        None if is_of_tls(flag) && !serves_https => {
            Some("protects nothing, because no client URL begins with https")
        }
        None if flag == "auto-compaction-mode" && is_off("auto-compaction-retention") => {
            Some("does nothing without auto-compaction-retention")
        }
        _ => None,
    }
}

/// The flag or feature gate under which a server has a setting of another release.
fn successor(server: &Server, flag: &str, value: &str) -> Option<(String, String)> {
    let flags = vec![(flag.to_owned(), value.to_owned())];
    let launch = Launch { flags, is_translated: true, ..Launch::default() };
    let mut translated = server.flags(&launch).ok().filter(|_| is_flag(flag))?;
    translated.pop().filter(|(name, _)| name != flag && translated.is_empty())
}

impl Ineffective {
    /// What becomes of it, as a sentence.
    pub fn sentence(&self) -> String {
        format!("{}: {} {}.", self.setting.place, self.setting.spelled(), self.fate)
    }

    /// What to write in its place, as a sentence, if something replaces it.
    pub fn replacement(&self) -> Option<String> {
        let (flag, value) = self.successor.as_ref()?;
        let written = match self.setting.source {
            Source::Flag => format!("--{flag}={value}"),
            Source::Variable => format!("ETCD_{}={value}", flag.to_uppercase().replace('-', "_")),
            Source::Key => format!("{flag}: {}", value.strip_suffix("ns").unwrap_or(value)),
        };
        Some(format!("Replace {} by `{written}`.", self.setting.spelled()))
    }
}

/// The deployment without some settings. Each is replaced by its successor if `old` has that too.
pub fn without(deployment: &Deployment, lost: &[Ineffective], old: &Server) -> Deployment {
    deployment.with(|member| {
        let own = member.written();
        for it in lost.iter().filter(|it| {
            own.iter().any(|own| own.place == it.setting.place && own.name == it.setting.name)
        }) {
            member.remove(&it.setting.flag());
            if let Some((flag, value)) = it.successor.as_ref().filter(|it| has(old, &it.0, &it.1)) {
                let gates = member.get(GATES).filter(|_| flag == GATES);
                member.set(flag, &gates.map_or(value.clone(), |gates| format!("{gates},{value}")));
            }
        }
    })
}
