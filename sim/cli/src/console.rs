//! Shows what a job is doing. Progress goes to standard error: as a bar on a terminal, and
//! otherwise as occasional lines.

use std::io::IsTerminal;
use std::sync::Mutex;
use std::time::Duration;

use detsim_jobs::engine::progress::{Monitor, Progress};
use detsim_jobs::engine::workers::lock;
use detsim_outcomes::outcome::Details;
use detsim_outcomes::run_summary::RunSummary;
use detsim_reports::json_line::json_line;
use indicatif::{ProgressBar, ProgressStyle};

/// If standard error is not a terminal, the first line of progress is printed after this time. The
/// interval then doubles, up to [`INTERVAL_MAX`].
const FIRST_LINE: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(60);

enum Display {
    Bar(ProgressBar),
    Lines { next: Duration },
}

/// The display is global, because the process has only one standard error.
static DISPLAY: Mutex<Option<Display>> = Mutex::new(None);

impl Display {
    fn new() -> Display {
        if !std::io::stderr().is_terminal() {
            return Display::Lines { next: FIRST_LINE };
        }
        let style = ProgressStyle::with_template("{bar:30} {msg}").expect("the template is legal");
        // The position is `Progress::per_mille`.
        Display::Bar(ProgressBar::new(1_000).with_style(style))
    }
}

/// The monitor of a command. The variant says what the command prints on standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Console {
    /// Text for people.
    Text,
    /// A line of JSON for each run.
    JsonLines,
    /// Other JSON, which the command prints itself.
    Json,
}

impl Monitor for Console {
    fn show(&self, progress: &Progress) {
        match lock(&DISPLAY).get_or_insert_with(Display::new) {
            Display::Bar(bar) => {
                bar.set_position(progress.per_mille());
                bar.set_message(progress.to_string());
            }
            Display::Lines { next } if progress.elapsed >= *next => {
                *next += INTERVAL_MAX.min(*next);
                eprintln!("{progress}");
            }
            Display::Lines { .. } => {}
        }
    }

    fn clear(&self) {
        if let Some(Display::Bar(bar)) = lock(&DISPLAY).take() {
            bar.finish_and_clear();
        }
    }

    fn note(&self, text: &str) {
        suspend(|| eprintln!("{text}"));
    }

    fn announce(&self, text: &str) {
        if *self == Console::Text { suspend(|| println!("{text}")) } else { self.note(text) }
    }

    fn confirm(&self, question: &str) -> bool {
        let mut answer = String::new();
        if std::io::stdin().is_terminal() {
            eprint!("{question} [y/N] ");
            // If reading fails, the answer stays empty, which means no.
            let _ = std::io::stdin().read_line(&mut answer);
        }
        matches!(&*answer.trim().to_lowercase(), "y" | "yes")
    }

    fn wants_runs(&self) -> bool {
        *self == Console::JsonLines
    }

    fn run_ended(&self, run: &RunSummary, details: &Details) {
        if self.wants_runs() {
            suspend(|| println!("{}", json_line(run, details)));
        }
    }
}

/// Hides the progress bar while `print` writes other output.
pub fn suspend(print: impl FnOnce()) {
    match &*lock(&DISPLAY) {
        Some(Display::Bar(bar)) => bar.suspend(print),
        _ => print(),
    }
}
