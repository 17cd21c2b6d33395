//! Identifies the build of detsim that recorded a run, so that another build can tell whether it
//! can repeat that run.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A build of detsim. Plans, records and archives of nightly runs store it as text: `detsim 0.1.0
/// format=1 simulation=3 commit=0123456789ab`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Build {
    /// The version of the package: `0.1.0`.
    pub version: String,
    /// The format of the files that it writes.
    pub format: u32,
    /// The simulation version, which rises whenever a seed gives another run.
    pub simulation: u32,
    /// The commit, in hexadecimal; `None` if it was not built in a Git checkout.
    pub commit: Option<String>,
}

impl Build {
    /// The current format of plans, records and archives. Raise it if older builds would misread
    /// them, or if older files need an upgrade in `detsim_outcomes::formats`.
    pub const FORMAT: u32 = 3;

    /// Tells a user which detsim to install: `detsim 0.1.0 at commit 0123456789ab`.
    pub fn source(&self) -> String {
        match &self.commit {
            Some(commit) => format!("detsim {} at commit {commit}", self.version),
            None => format!("detsim {}", self.version),
        }
    }

    /// Returns a warning if this build may not repeat a run that `recorder` has recorded.
    pub fn change_since(&self, recorder: &Build) -> Option<String> {
        if self.simulation == recorder.simulation {
            return None;
        }
        Some(format!(
            "it was recorded with simulation version {}, but this detsim has version {}; to \
             repeat it, use {}",
            recorder.simulation,
            self.simulation,
            recorder.source()
        ))
    }

    /// Parses the text of a build. Unknown fields are ignored, so that a later build can add some.
    fn read(text: &str) -> Option<Build> {
        let (version, fields) = text.strip_prefix("detsim ")?.split_once(' ')?;
        let field = |name| fields.split_whitespace().find_map(|field| field.strip_prefix(name));
        Some(Build {
            version: version.to_owned(),
            format: field("format=")?.parse().ok()?,
            simulation: field("simulation=")?.parse().ok()?,
            commit: field("commit=").map(str::to_owned),
        })
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Build { version, format, simulation, commit } = self;
        write!(f, "detsim {version} format={format} simulation={simulation}")?;
        if let Some(commit) = commit {
            write!(f, " commit={commit}")?;
        }
        Ok(())
    }
}

impl FromStr for Build {
    type Err = String;

    /// Also fails for a newer format than this build's, so that the file which names it is
    /// rejected.
    fn from_str(text: &str) -> Result<Build, String> {
        let form = "detsim VERSION format=N simulation=N [commit=HEX]";
        let build =
            Build::read(text).ok_or_else(|| format!("expected `{form}`, found `{text}`"))?;
        if build.format > Build::FORMAT {
            return Err(format!(
                "it has format {}, but this detsim reads only up to format {} (use {})",
                build.format,
                Build::FORMAT,
                build.source()
            ));
        }
        Ok(build)
    }
}

impl TryFrom<String> for Build {
    type Error = String;

    fn try_from(text: String) -> Result<Build, String> {
        text.parse()
    }
}

impl From<Build> for String {
    fn from(build: Build) -> String {
        build.to_string()
    }
}
