//! Describes the cluster as detsim has understood the user's files, with the origin of each
//! setting.

use detsim_deployment::{Deployment, Member, Origin, Topic};
use detsim_record::words::counted;
use detsim_reports::rehearsal::{Cluster, KnownSetting, MemberSettings};

use super::conditions::Conditions;
use super::decisions::merge;

/// The settings that are shown even if no file sets them.
const ALWAYS: [&str; 5] =
    ["name", "initial-advertise-peer-urls", "advertise-client-urls", "data-dir", "initial-cluster"];

/// The summary of the cluster that a rehearsal shows first, with what detsim could not find out.
pub fn cluster(deployment: &Deployment, conditions: &Conditions) -> Cluster {
    let members = &deployment.understood;
    // These are the guesses on which a step can depend. The topics from `Storage` on affect none.
    let guesses = deployment.guesses.iter().filter(|guess| guess.topic < Topic::Storage);
    let mut notes = Vec::from_iter(guesses.map(|guess| format!("Not known: {}", guess.what)));
    notes.extend(conditions.assumed());
    notes.push(
        "Not simulated: limits of memory and CPU, owners of files, firewalls, and whether etcd is \
         started at boot."
            .to_owned(),
    );
    Cluster {
        summary: format!(
            "{} ({}), started by {}",
            counted(members.len(), "members"),
            Vec::from_iter(members.iter().map(Member::name)).join(", "),
            members[0].launcher.description()
        ),
        members: members.iter().map(settings).collect(),
        notes,
    }
}

/// The settings of a member that have a value, each with its origin.
fn settings(member: &Member) -> MemberSettings {
    let mut flags = ALWAYS.map(str::to_owned).to_vec();
    merge(&mut flags, member.written().iter().map(|setting| setting.flag()));
    let setting = |flag: String| {
        let (origin, place) = match member.origin(&flag) {
            Origin::Read(place) => ("read", Some(place.to_string())),
            Origin::Derived => ("derived", None),
            Origin::Assumed => ("assumed", None),
            Origin::Default => ("default", None),
        };
        Some(KnownSetting { value: member.get(&flag)?, flag, origin, place })
    };
    let origin = if member.is_derived { "derived" } else { "read" };
    MemberSettings {
        name: member.name(),
        source: format!("{origin} from {}", member.place),
        origin,
        settings: flags.into_iter().filter_map(setting).collect(),
    }
}
