//! Prints a script in canonical form. Each statement is printed by its entry in `statements`.
//!
//! Canonical text has single spaces between words, and at most one empty line in a row. Durations
//! and sizes use their largest unit, and the body of a `repeat` is indented. Comments are kept.
//! A statement that mentions `${round}` is printed as it was written.

use std::fmt::{self, Write};

use crate::ast::*;
use crate::fault::Stall;
use crate::performance::PerformanceExpectation;
use crate::statements::{actions, answers, expectations, names, requests, script};
use crate::syntax::Syntax;
use crate::value::{Settings, Value};

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut is_gap_due = false;
        let mut has_printed = false;
        let mut depth: usize = 0;
        for line in &self.lines {
            if line.statement.is_none() && line.comment.is_none() && line.repeat.is_none() {
                is_gap_due = has_printed;
                continue;
            }
            if is_gap_due {
                writeln!(f)?;
            }
            is_gap_due = false;
            has_printed = true;
            depth = depth.saturating_sub(usize::from(line.repeat == Some(Repeat::End)));
            writeln!(f, "{}{line}", "  ".repeat(depth))?;
            depth += usize::from(matches!(line.repeat, Some(Repeat::Begin(_))));
        }
        Ok(())
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.repeat, &self.statement) {
            (Some(repeat), _) => f.write_str(&script::REPEAT.text(repeat))?,
            (None, Some(statement)) => write!(f, "{statement}")?,
            (None, None) => {}
        }
        let Some(comment) = &self.comment else { return Ok(()) };
        if self.statement.is_some() || self.repeat.is_some() {
            f.write_char(' ')?;
        }
        let blank = if comment.is_empty() || comment.starts_with([' ', '#']) { "" } else { " " };
        // A line break, as in the name of a file, would turn the rest into a statement.
        write!(f, "#{blank}{}", comment.replace(['\n', '\r'], " "))
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in &self.0 {
            match value {
                Value::Switch => write!(f, " {name}")?,
                value => write!(f, " {name}={value}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Statement::From(self.clone()).fmt(f)
    }
}

impl fmt::Display for Restore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Statement::Restore(self.clone()).fmt(f)
    }
}

/// Displays each type as its syntax prints it.
macro_rules! display {
    ($($type:ty: $syntax:expr,)+) => {$(
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&$syntax.text(self))
            }
        }
    )+};
}

display! {
    Statement: script::STATEMENT,
    Named: script::WORKLOAD,
    Target: names::TARGET,
    Action: actions::ACTION,
    StartAction: actions::START,
    Sides: actions::SIDES,
    Stall: actions::STALL,
    Address: actions::ADDRESS,
    Expect: expectations::EXPECT,
    PerformanceExpectation: expectations::PERFORMANCE,
    Operation: requests::OPERATION,
    Request: requests::REQUEST,
    AlarmOf: requests::ALARM,
    Answer: answers::ANSWER,
}
