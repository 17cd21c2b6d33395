//! Describes the cluster's configuration as the rehearsal read it from the user's files.

use maud::{Html, html};
use serde::Serialize;

/// The settings that an overview shows, with their headings.
const OVERVIEW: [(&str, &str); 3] = [
    ("initial-advertise-peer-urls", "peer URL"),
    ("advertise-client-urls", "client URL"),
    ("data-dir", "data"),
];

/// The configuration of the whole cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Cluster {
    /// A line that gives the number of members and says what starts them.
    pub summary: String,
    /// The settings of each member.
    pub members: Vec<MemberSettings>,
    /// What is assumed or not known, in sentences.
    pub notes: Vec<String>,
}

/// The configuration of one member.
#[derive(Clone, Debug, Serialize)]
pub struct MemberSettings {
    /// The member's name.
    pub name: String,
    /// Where its configuration comes from, as in `read from etcd.service`.
    pub source: String,
    /// The [`KnownSetting::origin`] that `source` names: `read` or `derived`.
    #[serde(skip)]
    pub origin: &'static str,
    /// The settings that etcd gets.
    pub settings: Vec<KnownSetting>,
}

/// One setting of a member, with the origin of its value.
#[derive(Clone, Debug, Serialize)]
pub struct KnownSetting {
    /// The flag's name, without dashes.
    pub flag: String,
    /// The flag's value.
    pub value: String,
    /// How the value is known: `read`, `derived`, `assumed` or `default`.
    pub origin: &'static str,
    /// The file and line that set the value, if it was read from a file.
    pub place: Option<String>,
}

impl MemberSettings {
    /// One line with the member's name, its source, and its settings of [`OVERVIEW`].
    fn overview(&self) -> String {
        let part = |(flag, heading): &(&str, &str)| {
            let KnownSetting { value, origin, .. } =
                self.settings.iter().find(|setting| setting.flag == *flag)?;
            // The line already names the origin of the member's configuration, so only a setting
            // with a different origin is marked.
            let mark = if *origin == self.origin { String::new() } else { format!(" ({origin})") };
            Some(format!("{heading} {value}{mark}"))
        };
        format!(
            "{}, {}: {}",
            self.name,
            self.source,
            Vec::from_iter(OVERVIEW.iter().filter_map(part)).join(", ")
        )
    }
}

impl Cluster {
    /// Renders the overview that `--dry-run` prints before the scenario.
    pub fn text(&self) -> String {
        let lines = self.members.iter().map(MemberSettings::overview).chain(self.notes.clone());
        format!(
            "cluster: {}\n{}",
            self.summary,
            String::from_iter(lines.map(|line| format!("  {line}\n")))
        )
    }

    pub(super) fn section(&self) -> Html {
        html! { @if !self.members.is_empty() { section.scrolls {
            h2 { "The cluster as detsim read it from your files" }
            @for member in &self.members { details {
                summary { (member.overview()) }
                table.settings { @for setting in &member.settings { tr {
                    td { code { (setting.flag) } }
                    td { code { (setting.value) } }
                    td.rest { (setting.origin) " " (setting.place.as_deref().unwrap_or_default()) }
                } } }
            } }
        } } }
    }
}
