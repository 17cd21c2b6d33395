//! Finds the settings that have no effect on a release, and what replaces them.
//!
//! detsim asks the binary itself which flags it has, so that the result is right for a patched
//! binary too.

use detsim::language::flags::{is_flag, meant_by};
use detsim::language::nearest;
use detsim::world::Launch;
use detsim_deployment::{
    CAUTION, Deployment, Edit, Member, Remedy, Setting, Source, Topic, is_tuning,
};
use detsim_outcomes::advice::Advice;
use detsim_servers::Server;
use detsim_settings::{go_bool, names};

use super::concern::Concern;

const GATES: &str = "feature-gates";

/// What comes of a setting that a server does not act on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// The server runs without the setting.
    Ignored,
    /// The server runs, but has no flag for this variable.
    UnknownVariable,
    /// The upgrade turns the setting off, or changes whether the server exits because of it.
    LostInUpgrade,
    /// The server exits because of the setting.
    Rejected,
}

/// A setting that a server does not act on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ineffective {
    setting: Setting,
    /// What happens to the setting, as the rest of a sentence that begins with its name.
    fate: String,
    severity: Severity,
    /// The flag that a patch gives this server in place of the setting, with its value.
    successor: Option<(String, String)>,
}

impl Ineffective {
    /// `may_ignore` says whether a server may ignore the variable with a name.
    fn concern(&self, remedy: &Remedy, may_ignore: &dyn Fn(&str) -> bool) -> Concern {
        let why = self.setting.place.locate(format!("{} {}.", self.setting.spelled(), self.fate));
        let is_fatal = match self.severity {
            Severity::Ignored => false,
            Severity::UnknownVariable => !may_ignore(&self.setting.name),
            Severity::LostInUpgrade | Severity::Rejected => true,
        };
        Concern { is_fatal, ..Concern::warning(why, remedy.clone()) }
    }
}

/// The settings of all members that have no effect on a server, each once.
fn ineffective(deployment: &Deployment, server: &Server) -> Vec<Ineffective> {
    let mut all: Vec<Ineffective> = Vec::new();
    for member in &deployment.members {
        let repeated = member.overridden.iter().map(|setting| Ineffective {
            setting: setting.clone(),
            fate: "is overridden by a later one of the same name".to_owned(),
            severity: Severity::Ignored,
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
    if setting.source == Source::Variable && meant_by(&setting.name).is_none() {
        return None;
    }
    let is_known = match setting.source {
        Source::Key => knows_key(server, &setting),
        _ => has_flag(server, &flag, &setting.value),
    };
    let is_hidden = member.hides(&setting);
    let mut severity = Severity::Ignored;
    // The arms are in the order in which etcd reads its flags, its file, and then the values.
    let fate = match setting.source {
        Source::Flag if !is_known => {
            severity = Severity::Rejected;
            format!("makes {version} exit")
        }
        _ if is_hidden => "is ignored, because etcd ignores all flags and variables when it has a \
             configuration file"
            .to_owned(),
        // An empty value asks for the default.
        _ if setting.value.is_empty() => return None,
        Source::Variable if !is_known => {
            severity = Severity::UnknownVariable;
            format!("is ignored by {version}, which logs a warning")
        }
        Source::Key if !is_known => format!("is silently ignored by {version}"),
        _ => unused(member, &flag)?.to_owned(),
    };
    let mut successor = if is_known {
        // A hidden setting moves into the configuration file, unless that has its own key for it.
        let lacks_key = member.setting(&flag).is_some_and(|last| member.hides(&last));
        lacks_key.then(|| (flag, setting.value.clone()))
    } else {
        replacement_flag(server, &flag, &setting.value)
    };
    // A hidden setting has had no effect on any release, but its successor in the file would.
    successor.take_if(|(flag, _)| is_hidden && !is_tuning(flag));
    Some(Ineffective { setting, fate, severity, successor })
}

/// Whether a server knows a flag.
fn has_flag(server: &Server, flag: &str, value: &str) -> bool {
    // If the server cannot be run, the step `first-start` reports that. Assume that the flag
    // exists.
    server.has_flag(flag, value).unwrap_or(true)
}

/// Whether a server acts on a key of its configuration file.
fn knows_key(server: &Server, setting: &Setting) -> bool {
    let minor = server.release.map(|release| release.minor);
    names::knows_key(minor, &setting.name, |flag| has_flag(server, flag, &setting.value))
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
    let is_unset_or_off =
        |flag: &str| member.get(flag).is_none_or(|it| go_bool(&it) == Some(false));
    if is_unset_or_off(flag) {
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
        None if flag == "auto-compaction-mode" && is_unset_or_off("auto-compaction-retention") => {
            Some("does nothing without auto-compaction-retention")
        }
        _ => None,
    }
}

/// Finds the flag that a server has in place of one that it does not know, with its value. That is
/// the new name or the feature gate of another release's flag, or the correction of a misspelt
/// name. It is never a flag that endangers the data, even if the user seems to have meant that.
fn replacement_flag(server: &Server, name: &str, value: &str) -> Option<(String, String)> {
    let replacement = if is_flag(name) {
        let flags = vec![(name.to_owned(), value.to_owned())];
        let launch = Launch { flags, is_translated: true, ..Launch::default() };
        // An error means that the server has nothing in the flag's place.
        match server.flags(&launch).as_deref() {
            Ok([only @ (translated, _)]) if translated != name => only.clone(),
            _ => return None,
        }
    } else {
        let similar = nearest(name, names::flags());
        let flag = similar.filter(|flag| !name.starts_with('.') && has_flag(server, flag, ""))?;
        (flag, value.to_owned())
    };
    let is_harmful = ["force-new-cluster", "unsafe-no-fsync"].contains(&&*replacement.0);
    (!is_harmful).then_some(replacement)
}

/// The settings that have an effect on the `current` server and none on the `next`, and those that
/// have an effect on neither, but that one of the two ignores and the other rejects.
pub fn lost_in_upgrade(
    deployment: &Deployment,
    current: &Server,
    next: &Server,
) -> Vec<Ineffective> {
    let before = ineffective(deployment, current);
    let mut lost = ineffective(deployment, next);
    lost.retain(|new| {
        !before.iter().any(|old| old.setting == new.setting && old.severity == new.severity)
    });
    for setting in &mut lost {
        setting.severity = Severity::LostInUpgrade;
    }
    lost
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
pub fn upgradable(deployment: &Deployment, current: &Server, next: &Server) -> Deployment {
    let mut lost = lost_in_upgrade(deployment, current, next);
    for setting in &mut lost {
        setting.successor.take_if(|(flag, value)| !has_flag(current, flag, value));
    }
    let edits = replacements(deployment, &lost);
    deployment.with(|member| edits.iter().for_each(|edit| member.apply(edit)))
}

/// The concerns about settings that have no effect, either now or after the upgrade to `next`. An
/// unknown variable is fatal, unless `may_ignore` holds for its name.
pub fn concerns(
    deployment: &Deployment,
    current: &Server,
    next: Option<&Server>,
    may_ignore: &dyn Fn(&str) -> bool,
) -> Vec<Concern> {
    let lost = next.map_or(Vec::new(), |next| lost_in_upgrade(deployment, current, next));
    let mut concerns = Vec::new();
    let mut deferred = Vec::new();
    let mut replaced = Vec::new();
    let mut unpatched = Vec::new();
    for mut found in lost.into_iter().chain(ineffective(deployment, current)) {
        // The cluster runs without an ignored setting, which its successor would turn on.
        let is_ignored = found.severity <= Severity::UnknownVariable;
        found.successor.take_if(|(flag, _)| is_ignored && !is_tuning(flag));
        match &found.successor {
            // No release has the flag as it is written, so its name is misspelt.
            Some((flag, _)) if !is_flag(&found.setting.flag()) => {
                concerns.push(found.concern(&renaming(&found.setting, flag), may_ignore));
            }
            Some((flag, value)) if !has_flag(current, flag, value) => deferred.push(found),
            // Removing the setting would only hide that it does not do what the user meant.
            None if is_ignored => unpatched.push(found),
            _ => replaced.push(found),
        }
    }
    let review = Remedy::new(Advice::CorrectIneffective, []).then(CAUTION);
    for (group, remedy) in [
        (&deferred, replacing_at_upgrade(deployment, &deferred)),
        (&replaced, replacing_now(deployment, &replaced)),
        (&unpatched, review),
    ] {
        concerns.extend(group.iter().map(|found| found.concern(&remedy, may_ignore)));
    }
    if deployment.has_floating_tag() {
        concerns.iter_mut().for_each(|concern| leave_to_user(deployment, &mut concern.remedy));
    }
    concerns
}

/// Turns the edits of a remedy into instructions. They suit only the rehearsed release, and can make
/// another one exit.
fn leave_to_user(deployment: &Deployment, remedy: &mut Remedy) {
    let edits = std::mem::take(&mut remedy.edits);
    if !edits.is_empty() {
        let caution =
            "The image's tag names no release. Change nothing unless it has the rehearsed one.";
        let instructions = edits.iter().filter_map(|edit| edit.words(deployment));
        remedy.procedure.splice(..0, std::iter::once(caution.into()).chain(instructions));
    }
}

/// The remedy for a misspelling of `flag`. It replaces only the name, which also works if detsim
/// has hidden the value as a secret.
fn renaming(Setting { place, name, source, .. }: &Setting, flag: &str) -> Remedy {
    let correct = source.name_of(flag);
    Remedy::new(
        Advice::Rename { name: name.to_string(), correct: correct.to_string() },
        [place.replace(Topic::of_flag(flag), name, &correct)],
    )
}

/// The remedy for settings whose successors the current release lacks. It has no edits, because a
/// patch would turn the settings off until the upgrade.
fn replacing_at_upgrade(deployment: &Deployment, all: &[Ineffective]) -> Remedy {
    let mut remedy = Remedy::new(Advice::ReplaceAtUpgrade, []);
    remedy.procedure =
        replacements(deployment, all).iter().filter_map(|edit| edit.words(deployment)).collect();
    remedy
}

/// The remedy that patches settings, with a warning about each that it only removes.
fn replacing_now(deployment: &Deployment, all: &[Ineffective]) -> Remedy {
    let edits = replacements(deployment, all);
    let mut remedy = Remedy::new(Advice::ReplaceRefused, edits);
    for removed in all.iter().filter(|found| found.successor.is_none()) {
        let name = removed.setting.spelled();
        remedy = remedy.then(format!(
            "Nothing replaces {name}. First make sure that no client or data needs it."
        ));
    }
    remedy
}
