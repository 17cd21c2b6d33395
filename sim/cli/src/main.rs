//! The `detsim` binary: the command line with the built-in workloads, nemeses and checkers.

use std::process::ExitCode;

use detsim::run::Registry;

fn main() -> ExitCode {
    detsim_cli::main(Registry::BUILT_IN)
}
