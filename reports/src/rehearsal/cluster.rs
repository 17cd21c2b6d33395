//! The cluster as a rehearsal has understood it.

use maud::{Markup, html};
use serde::Serialize;

/// The settings that an overview shows, with their headings.
const OVERVIEW: [(&str, &str); 3] = [
    ("initial-advertise-peer-urls", "peer URL"),
    ("advertise-client-urls", "client URL"),
    ("data-dir", "data"),
];

/// The whole cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Cluster {
    /// Its size and its launcher.
    pub summary: String,
    /// Its members.
    pub members: Vec<MemberSettings>,
    /// What is assumed or not known, in sentences.
    pub notes: Vec<String>,
}

/// One member.
#[derive(Clone, Debug, Serialize)]
pub struct MemberSettings {
    /// Its own name.
    pub name: String,
    /// How it is known: `read from etcd.service`.
    pub source: String,
    /// The settings that etcd gets.
    pub settings: Vec<KnownSetting>,
}

/// One setting.
#[derive(Clone, Debug, Serialize)]
pub struct KnownSetting {
    /// Its flag, without dashes.
    pub flag: String,
    /// Its value.
    pub value: String,
    /// `read`, `derived`, `assumed` or `default`.
    pub origin: &'static str,
    /// The file and the line, if it was read.
    pub place: Option<String>,
}

impl MemberSettings {
    fn overview(&self) -> String {
        let part = |(flag, heading): &(&str, &str)| {
            let KnownSetting { value, origin, .. } =
                self.settings.iter().find(|setting| setting.flag == *flag)?;
            let mark = if self.source.starts_with(origin) {
                String::new()
            } else {
                format!(" ({origin})")
            };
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
    /// What `--dry-run` shows before the scenario.
    pub fn text(&self) -> String {
        let lines = self.members.iter().map(MemberSettings::overview).chain(self.notes.clone());
        format!(
            "cluster: {}\n{}",
            self.summary,
            String::from_iter(lines.map(|line| format!("  {line}\n")))
        )
    }

    pub(super) fn section(&self) -> Markup {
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
