//! Chooses changes to patch, and checks that a patch makes no other difference.

use std::fs::File;
use std::path::Path;

use crate::compare::require_equal;
use crate::ours::Change;
use crate::reading::{Reading, SWITCHES, Variables, answer, command, variable_of};
use crate::variation::Dice;

/// Settings that no generated file has. YAML would take some of the values for other types.
const NEW: [(&str, &str); 4] = [
    ("election-timeout", "2000"),
    ("strict-reconfig-check", "true"),
    ("host-whitelist", "*"),
    ("feature-gates", "InitialCorruptCheck=true,LeaseCheckpoint=true"),
];

/// The changes for members that the real tool has read like this.
pub fn changes(real: &[Reading], dice: &mut Dice) -> Vec<Change> {
    let Some(first) = real.first() else { return Vec::new() };
    let settings = first.settings();
    // Other settings follow from the name and the data directory, and the members' URLs differ.
    let is_free = |flag: &&String| {
        !["name", "data-dir", "initial-cluster"].contains(&flag.as_str())
            && !flag.ends_with("-urls")
            // etcd exits if a flag has a variable too, so no difference is the intended one.
            && !flag.starts_with("ETCD_")
            && !settings.contains_key(&variable_of(flag))
    };
    let free = Vec::from_iter(settings.keys().filter(is_free));
    let set = |flag: &str, value: &str| Change::Set(flag.to_owned(), value.to_owned());
    let mut changes = Vec::new();
    changes.extend(dice.pick(&free).map(|flag| match flag.as_str() {
        "initial-cluster-state" => set(flag, "existing"),
        _ if SWITCHES.contains(&flag.as_str()) => set(flag, "false"),
        _ => set(flag, "4242"),
    }));
    changes.extend(dice.pick(&NEW).map(|(flag, value)| set(flag, value)));
    changes.extend(dice.pick(&free).map(|flag| set(flag, "")));
    changes.extend((!first.is_guarded).then_some(Change::Guard));
    changes.extend((!restarts(first)).then_some(Change::EnableRestart));
    changes
}

fn restarts(member: &Reading) -> bool {
    member.restart == "always" || member.restart == "on-failure"
}

/// Applies a diff with the real `patch`.
pub fn apply(directory: &Path, diff: &str) -> Result<(), String> {
    let saved = tempfile::NamedTempFile::new().expect("there is a temporary file");
    std::fs::write(&saved, diff).expect("it is writable");
    let mut patch = command("patch");
    patch.args(["-p1", "--batch", "--no-backup-if-mismatch", "-d"]).arg(directory);
    answer(patch.stdin(File::open(&saved).expect("it is readable"))).map(drop)
}

/// Fails unless the real tool's readings differ by exactly this change.
pub fn require_intended(
    change: &Change,
    before: &[Reading],
    after: &[Reading],
) -> Result<(), String> {
    // A patch may give a setting as a flag or as a variable, and choose either restart policy.
    let essence = |member: &Reading| Reading {
        flags: member.settings(),
        variables: Variables::new(),
        restart: match change {
            Change::EnableRestart if restarts(member) => "enabled".into(),
            _ => member.restart.clone(),
        },
        ..member.clone()
    };
    let mut intended = Vec::from_iter(before.iter().map(essence));
    for member in &mut intended {
        match change {
            Change::Set(flag, value) if value.is_empty() => drop(member.flags.remove(flag)),
            Change::Set(flag, value) => drop(member.flags.insert(flag.clone(), value.clone())),
            Change::Guard => member.is_guarded = true,
            Change::EnableRestart => member.restart = "enabled".into(),
        }
    }
    require_equal(&Vec::from_iter(after.iter().map(essence)), &intended, "intended")
}
