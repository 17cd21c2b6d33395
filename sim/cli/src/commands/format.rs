//! `detsim fmt`: rewrites scenarios and plans in the standard format.

use std::path::PathBuf;

use clap::Args;
use detsim_jobs::engine::files::write;
use detsim_jobs::engine::library::{Library, canonical};
use detsim_jobs::engine::{About, Context, USAGE, Usage, shown};
use detsim_record::text::{self, bytes_max};

#[derive(Args, Debug)]
pub struct Fmt {
    /// Files, directories, or `-` to format standard input to standard output. Default: all
    /// scenarios.
    files: Vec<PathBuf>,
    /// Report what would change, without changing it.
    ///
    /// The exit code is 2 if anything would change.
    #[arg(long)]
    check: bool,
}

/// Formats scenario files, and prints the names of those that change. With `--check`, no file is
/// written, and the exit code is 2 if one would change.
///
/// # Errors
///
/// Syntax errors are reported together, after the other files are formatted. A file that cannot be
/// read or written ends the command at once. It is also an error if no file is found, so that
/// `--check` cannot pass without checking anything.
pub fn format(context: &Context, command: &Fmt) -> Result<u8, Usage> {
    let files = &command.files[..];
    if files == [PathBuf::from("-")] {
        let text = text::read_from(std::io::stdin(), bytes_max::SCRIPT).about("standard input")?;
        let formatted = canonical("-", &text, context.registry)?;
        if command.check {
            return Ok(if formatted == text { 0 } else { USAGE });
        }
        print!("{formatted}");
        return Ok(0);
    }
    let expand = |path: &PathBuf| {
        if path.is_dir() {
            Library::in_directory(path, context.registry).files()
        } else {
            vec![path.clone()]
        }
    };
    let files = match files {
        [] => context.library().files(),
        some => some.iter().flat_map(expand).collect(),
    };
    if files.is_empty() {
        return Err(Usage("found no scenario or plan to format: name a file".into()));
    }
    let mut has_changes = false;
    let mut errors = Vec::new();
    for file in &files {
        let name = shown(file);
        let text = text::read(file, bytes_max::SCRIPT).in_file(file)?;
        match canonical(&name, &text, context.registry) {
            Err(Usage(what)) => errors.push(what),
            Ok(formatted) if formatted == text => {}
            Ok(formatted) => {
                has_changes = true;
                println!("{name}");
                if !command.check {
                    write(file, formatted)?;
                }
            }
        }
    }
    if !errors.is_empty() {
        return Err(Usage(errors.join("\n")));
    }
    Ok(if command.check && has_changes { USAGE } else { 0 })
}
