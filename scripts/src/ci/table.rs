//! The table of jobs, `.ci/jobs.toml`. The comment at the top of that file describes the fields.

use serde::Deserialize;

/// Where the table is, from the root of the repository.
pub const PATH: &str = ".ci/jobs.toml";

/// All jobs, in the order in which they run.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    /// Bash code that precedes each step.
    #[serde(default)]
    pub prelude: String,
    /// The jobs, with one for each value of an `each`.
    #[serde(rename = "job")]
    pub jobs: Vec<Job>,
}

/// A check that can run independently of the other jobs.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    /// The job's name on the command line.
    pub name: String,
    /// What the job checks, in one line.
    pub about: String,
    /// The arguments of each call of `.ci/need.sh`.
    #[serde(default)]
    pub needs: Vec<String>,
    /// Commands for bash.
    pub steps: Vec<String>,
    /// Whether the job runs for every change.
    #[serde(default)]
    pub quick: bool,
    /// Whether the job can fail for lack of CPU time.
    #[serde(default)]
    pub realtime: bool,
    /// If this is not empty, the entry stands for one job per value, with the value in place of
    /// `{}`.
    #[serde(default)]
    each: Vec<String>,
}

impl Table {
    /// Parses the table.
    ///
    /// # Errors
    ///
    /// If a field is unknown or missing, a job has no steps, or two have one name.
    pub fn parse(text: &str) -> Result<Table, String> {
        let mut table: Table = toml::from_str(text).map_err(|error| format!("{PATH}: {error}"))?;
        table.jobs = table.jobs.into_iter().flat_map(Job::expand).collect();
        for (at, job) in table.jobs.iter().enumerate() {
            if job.steps.is_empty() {
                return Err(format!("{PATH}: the job `{}` has no steps", job.name));
            }
            if table.jobs[..at].iter().any(|earlier| earlier.name == job.name) {
                return Err(format!("{PATH}: two jobs are called `{}`", job.name));
            }
        }
        Ok(table)
    }
}

impl Job {
    /// The jobs that this entry of the table stands for: see `each`.
    fn expand(self) -> Vec<Job> {
        if self.each.is_empty() {
            return vec![self];
        }
        let job_for = |value: &String| {
            let mut job = Job { each: Vec::new(), ..self.clone() };
            let texts = [&mut job.name, &mut job.about].into_iter();
            for text in texts.chain(&mut job.needs).chain(&mut job.steps) {
                *text = text.replace("{}", value);
            }
            job
        };
        self.each.iter().map(job_for).collect()
    }
}
