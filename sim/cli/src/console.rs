//! Progress and warnings on standard error: a bar on a terminal, and otherwise occasional lines.

use std::io::IsTerminal;
use std::sync::Mutex;
use std::time::Duration;

use detsim_campaign::progress::{Monitor, Progress};
use detsim_campaign::workers::lock;
use detsim_campaign::worlds::Choice;
use indicatif::{ProgressBar, ProgressStyle};

/// When the first line is printed. The interval then doubles.
const FIRST_LINE: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(60);

enum Display {
    Bar(ProgressBar),
    Lines { next: Duration },
}

/// There is one standard error, and so one display.
static DISPLAY: Mutex<Option<Display>> = Mutex::new(None);

impl Display {
    fn new() -> Display {
        if !std::io::stderr().is_terminal() {
            return Display::Lines { next: FIRST_LINE };
        }
        let style = ProgressStyle::with_template("{bar:30} {msg}").expect("the template is legal");
        Display::Bar(ProgressBar::new(1_000).with_style(style))
    }
}

#[derive(Debug)]
pub struct Console;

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
}

/// Prints other output without garbling the bar.
pub fn suspend(print: impl FnOnce()) {
    match &*lock(&DISPLAY) {
        Some(Display::Bar(bar)) => bar.suspend(print),
        _ => print(),
    }
}

/// Prints what the user should know of a world before its first run.
pub fn warn(choice: &Choice) {
    choice.warnings.iter().for_each(|warning| eprintln!("{warning}"));
}
