//! Probes a binary: runs it with given arguments, and caches the first line of its standard error.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use crate::ServerError;

/// A program and its arguments.
type Question = (PathBuf, Vec<String>);

/// Runs a program and returns the first line of its standard error, which may be empty. The
/// arguments must make the program exit at once.
pub fn first_error(program: &Path, arguments: Vec<String>) -> Result<String, ServerError> {
    static ANSWERS: Mutex<BTreeMap<Question, String>> = Mutex::new(BTreeMap::new());
    let question = (program.to_owned(), arguments.clone());
    // The lock is held while the program runs, so that parallel runs ask each question only once.
    let mut answers = ANSWERS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(answer) = answers.get(&question) {
        return Ok(answer.clone());
    }
    let output = Command::new(program).args(arguments).env_clear().output();
    let output = output.map_err(|error| ServerError::unusable(program, error))?;
    // Do not cache the empty output of a program that a signal killed.
    if output.status.code().is_none() {
        return Err(ServerError::unusable(program, output.status));
    }
    let printed = String::from_utf8_lossy(&output.stderr);
    let answer = printed.lines().next().unwrap_or_default();
    Ok(answers.entry(question).or_insert(answer.to_owned()).clone())
}
