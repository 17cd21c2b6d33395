//! Finds the settings that have no effect on a release, and what replaces them.
//!
//! detsim asks the binary itself which flags it has, so that the result is right for a patched
//! binary too. No release of etcd lists the keys of its configuration file. Those come from detcd,
//! whose tests compare them with each release.

use detcd::config::CompatVersion;
use detcd::config::flags::{Effect, TABLE, file_keys};
use detsim::language::flags::{CONFIG_FILE, is_flag};
use detsim::language::nearest;
use detsim::world::Launch;
use detsim_deployment::{Deployment, Edit, Member, Remedy, Setting, Source};
use detsim_servers::Server;

use super::concern::Concern;

const GATES: &str = "feature-gates";

/// Variables that begin with `ETCD_`, and that etcd reads although they set no flag.
const NO_FLAGS: [&str; 3] = ["ETCD_VERIFY", "ETCD_UNSUPPORTED_ARCH", "ETCD_CLIENT_DEBUG"];

/// A setting that a server does not act on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ineffective {
    pub setting: Setting,
    /// What happens to the setting, as the rest of a sentence that begins with its name.
    pub fate: String,
    /// Whether the server exits because of the setting.
    pub is_fatal: bool,
    /// The flag that replaces the setting on this server, with its value.
    pub successor: Option<(String, String)>,
}

impl Ineffective {
    fn concern(&self, remedy: &Remedy) -> Concern {
        let why = self.setting.place.locate(format!("{} {}.", self.setting.spelled(), self.fate));
        Concern { why, is_fatal: self.is_fatal, remedy: remedy.clone() }
    }
}

/// The settings of all members that have no effect on a server, each once.
fn ineffective(deployment: &Deployment, server: &Server) -> Vec<Ineffective> {
    let mut all: Vec<Ineffective> = Vec::new();
    for member in &deployment.members {
        let repeated = member.overridden.iter().map(|setting| Ineffective {
            setting: setting.clone(),
            fate: "is overridden by a later one of the same name".to_owned(),
            is_fatal: false,
            successor: (setting.flag() == GATES).then(|| (GATES.to_owned(), setting.value.clone())),
        });
        all.extend(
            member
                .written()
                .into_iter()
                .filter_map(|setting| judge(member, setting, server))
                .chain(repeated),
        );
    }
    all.sort();
    all.dedup_by(|one, other| is_same(&one.setting, &other.setting));
    all
}

/// Whether two settings come from one line of one file, which several members may share.
fn is_same(one: &Setting, other: &Setting) -> bool {
    one.place == other.place && one.name == other.name
}

/// Says why a setting has no effect on a server. `None` if it has one, or is not meant for etcd.
fn judge(member: &Member, setting: Setting, server: &Server) -> Option<Ineffective> {
    let flag = setting.flag();
    let version = &server.version;
    if setting.source == Source::Variable
        && (!setting.name.starts_with("ETCD_") || NO_FLAGS.contains(&&*setting.name))
    {
        return None;
    }
    let is_known = match setting.source {
        Source::Key => knows_key(server, &setting),
        _ => has_flag(server, &flag, &setting.value),
    };
    let fate = match setting.source {
        Source::Flag if !is_known => format!("makes {version} exit"),
        Source::Flag | Source::Variable if member.file_path().is_some() && flag != CONFIG_FILE => {
            "is ignored, because etcd ignores all flags and variables when it has a \
             configuration file"
                .to_owned()
        }
        // An empty value asks for the default.
        _ if setting.value.is_empty() => return None,
        Source::Variable if !is_known => format!("is ignored by {version}, which logs a warning"),
        Source::Key if !is_known => format!("is silently ignored by {version}"),
        _ => unused(member, &flag)?.to_owned(),
    };
    // The configuration file hides the setting, and has no key of its own for it.
    let is_lost = member.file_path().is_some()
        && setting.source != Source::Key
        && member.setting(&flag).is_some_and(|own| own.source != Source::Key);
    let successor = if is_known {
        (is_lost && !flag.ends_with("-file")).then(|| (flag.clone(), setting.value.clone()))
    } else {
        successor(server, &flag, &setting.value).or_else(|| meant(server, &flag, &setting.value))
    };
    let is_fatal = setting.source == Source::Flag && !is_known;
    Some(Ineffective { setting, fate, is_fatal, successor })
}

/// Whether a server knows a flag.
fn has_flag(server: &Server, flag: &str, value: &str) -> bool {
    // If the server cannot be run, the step `first-start` reports that. Assume that the flag
    // exists.
    server.has_flag(flag, value).unwrap_or(true)
}

/// Whether a server acts on a key of its configuration file.
fn knows_key(server: &Server, setting: &Setting) -> bool {
    let keys = file_keys(match server.release.map(|release| release.minor) {
        Some(..=5) => CompatVersion::V3_5,
        Some(6) => CompatVersion::V3_6,
        _ => CompatVersion::V3_7,
    });
    let is_ours = |flag: &str| TABLE.iter().any(|known| known.name == flag);
    // Go matches keys without regard to case, but prefers an exact match.
    let alike = keys.iter().filter(|key| key.path.eq_ignore_ascii_case(&setting.name));
    match alike.min_by_key(|key| key.path != setting.name).map(|key| key.effect) {
        // An older patch release may lack the flag, so ask the binary.
        Some(Effect::Sets(flag)) => !is_ours(flag) || has_flag(server, flag, &setting.value),
        Some(effect) => effect != Effect::Unused,
        None => {
            !is_ours(&setting.name)
                && !setting.name.contains('.')
                && has_flag(server, &setting.name, "")
        }
    }
}

/// Says why a flag that the server knows has no effect with the member's other settings. `None` if
/// it has an effect.
fn unused(member: &Member, flag: &str) -> Option<&'static str> {
    let is_of_tls = |name: &str| {
        ["cert-file", "key-file", "trusted-ca-file", "client-cert-auth", "auto-tls"].contains(&name)
    };
    let has_https = |flag: &str| member.list(flag).iter().any(|url| url.starts_with("https:"));
    let serves_https = ["client", "client-http", "metrics"]
        .iter()
        .any(|kind| has_https(&format!("listen-{kind}-urls")));
    let is_off =
        |flag: &str| member.get(flag).is_none_or(|value| ["0", "false"].contains(&&*value));
    if is_off(flag) {
        return None;
    }
    // Without `initial-cluster`, the URLs of the other members are unknown, and may use https.
    let has_plain_peers = !has_https("listen-peer-urls")
        && member.get("initial-cluster").is_some_and(|peers| !peers.contains("https:"));
    match flag.strip_prefix("peer-") {
        Some(name) if is_of_tls(name) && has_plain_peers => {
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

/// Finds the flag or feature gate that replaces a flag of another release on this server.
fn successor(server: &Server, flag: &str, value: &str) -> Option<(String, String)> {
    let flags = vec![(flag.to_owned(), value.to_owned())];
    let launch = Launch { flags, is_translated: true, ..Launch::default() };
    // An error means that the server has nothing in the flag's place.
    match server.flags(&launch).as_deref() {
        Ok([only @ (name, _)]) if is_flag(flag) && name != flag => Some(only.clone()),
        _ => None,
    }
}

/// Finds the flag that a misspelt name probably means. Dangerous flags are never suggested.
fn meant(server: &Server, name: &str, value: &str) -> Option<(String, String)> {
    if is_flag(name) || name.starts_with('.') {
        return None;
    }
    let flag = nearest(name, TABLE.iter().map(|flag| flag.name))?;
    let is_harmful = ["force-new-cluster", "unsafe-no-fsync"].contains(&&*flag);
    (has_flag(server, &flag, "") && !is_harmful).then(|| (flag, value.to_owned()))
}

/// The settings that have an effect on the first server, and none on the second.
pub fn lost_in_upgrade(deployment: &Deployment, servers: &[Server]) -> Vec<Ineffective> {
    let [old, new] = servers else { return Vec::new() };
    let before = ineffective(deployment, old);
    let mut after = ineffective(deployment, new);
    after.retain(|new| {
        before.iter().all(|old| (&old.setting, old.is_fatal) != (&new.setting, new.is_fatal))
    });
    after
}

/// The edits that replace settings by their successors, or else remove them. A member has one list
/// of feature gates, so those are merged.
fn replacements(deployment: &Deployment, all: &[Ineffective]) -> Vec<Edit> {
    let mut edits = Vec::new();
    for member in &deployment.members {
        let written = [member.written(), member.overridden.clone()].concat();
        let mut gates = Vec::new();
        for ineffective in all {
            if !written.iter().any(|own| is_same(own, &ineffective.setting)) {
                continue;
            }
            edits.push(Edit::Remove(ineffective.setting.clone()));
            match &ineffective.successor {
                Some((flag, value)) if flag == GATES => gates.push(value.clone()),
                Some((flag, value)) => edits.push(member.edit(flag, value)),
                None => {}
            }
        }
        if !gates.is_empty() {
            edits.push(member.edit(GATES, &[gates, member.list(GATES)].concat().join(",")));
        }
    }
    edits
}

/// Returns the deployment with only settings that both servers accept.
pub fn upgradable(deployment: &Deployment, servers: &[Server]) -> Deployment {
    let mut lost = lost_in_upgrade(deployment, servers);
    for setting in &mut lost {
        setting.successor.take_if(|(flag, value)| !has_flag(&servers[0], flag, value));
    }
    let edits = replacements(deployment, &lost);
    deployment.with(|member| edits.iter().for_each(|edit| member.apply(edit)))
}

/// The concerns about settings that have no effect, either now or after the upgrade. `servers` has
/// the current release, which must be present, and then the one to upgrade to, if any.
pub fn concerns(deployment: &Deployment, servers: &[Server]) -> Vec<Concern> {
    let lost = lost_in_upgrade(deployment, servers)
        .into_iter()
        .map(|lost| Ineffective { is_fatal: true, ..lost });
    let mut all = Vec::from_iter(lost.chain(ineffective(deployment, &servers[0])));
    let mut concerns = Vec::new();
    // A misspelt name is fixed by replacing only the name, which also works if detsim has hidden
    // the value as a secret.
    for ineffective in all.extract_if(.., |ineffective| {
        ineffective.successor.is_some() && !is_flag(&ineffective.setting.flag())
    }) {
        let Setting { place, name, source, .. } = &ineffective.setting;
        let meant = source.name_of(&ineffective.successor.as_ref().expect("it has one").0);
        let edit = place.replace(name, &meant);
        let remedy = Remedy::new(format!("Rename {name} to {meant}."), [edit]);
        concerns.push(ineffective.concern(&remedy));
    }
    // The current release lacks the successors of these settings, so a patch would turn them off
    // until the upgrade.
    let is_early = |ineffective: &mut Ineffective| {
        ineffective
            .successor
            .as_ref()
            .is_some_and(|(flag, value)| !has_flag(&servers[0], flag, value))
    };
    let early = Vec::from_iter(all.extract_if(.., is_early));
    let mut remedy =
        Remedy::new("Replace these settings at the moment that you upgrade each member.", []);
    remedy.procedure =
        replacements(deployment, &early).iter().filter_map(|edit| edit.words(deployment)).collect();
    concerns.extend(early.iter().map(|it| it.concern(&remedy)));
    // Only settings that are fatal or have a successor are patched. Removing any other would only
    // hide that it does not do what the user meant.
    let (replaced, others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|setting| setting.is_fatal || setting.successor.is_some());
    let mut remedy = Remedy::new(
        "Replace the settings that etcd does not accept.",
        replacements(deployment, &replaced),
    );
    let ended = replaced
        .iter()
        .filter(|setting| setting.successor.is_none())
        .map(|ended| ended.setting.spelled());
    remedy.procedure.extend(ended.map(|name| {
        format!("Nothing replaces {name}. First make sure that no client or data needs it.").into()
    }));
    concerns.extend(replaced.iter().map(|it| it.concern(&remedy)));
    let remedy = Remedy::new("Correct or remove the settings without an effect.", []);
    concerns.extend(others.iter().map(|it| it.concern(&remedy)));
    concerns
}
