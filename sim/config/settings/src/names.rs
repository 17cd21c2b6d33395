//! The names of etcd's flags, and of the keys of its configuration file. No release of etcd lists
//! those keys, so they come from detcd's parser, whose tests compare them with each release.

use detcd_config::CompatVersion;
use detcd_config::flags::{Effect, TABLE, file_keys};

/// The flags of the current releases.
pub fn flags() -> impl Iterator<Item = &'static str> {
    TABLE.iter().map(|flag| flag.name)
}

/// Whether etcd 3.`minor` acts on a key of its configuration file. `has_flag` asks its binary.
pub fn knows_key(minor: Option<u32>, name: &str, has_flag: impl Fn(&str) -> bool) -> bool {
    let keys = file_keys(match minor {
        Some(..=5) => CompatVersion::V3_5,
        Some(6) => CompatVersion::V3_6,
        _ => CompatVersion::V3_7,
    });
    let is_listed = |flag: &str| flags().any(|known| known == flag);
    // Go matches keys without regard to case, but prefers an exact match.
    let alike = keys.iter().filter(|key| key.path.eq_ignore_ascii_case(name));
    match alike.min_by_key(|key| key.path != name).map(|key| key.effect) {
        // An older patch release may lack the flag, so ask the binary.
        Some(Effect::Sets(flag)) => !is_listed(flag) || has_flag(flag),
        Some(effect) => effect != Effect::Unused,
        // If the binary has a flag of this name that the list lacks, it is assumed to read that flag
        // from a top-level key.
        None => !is_listed(name) && !name.contains('.') && has_flag(name),
    }
}
