//! The programs `detcd`, which runs a member on a real machine, and `detcdutl`, its `etcdutl`.
//!
//! One thread owns the sockets and the member, one writes the write-ahead log, one owns the
//! database, and a few run slow work. This crate has no etcd logic: `detcd::driver` decides how a
//! member's outputs are carried out, and `detcd_wire` implements the protocols.
//!
//! The library is empty on other systems than Linux, where the programs only print an error.
#![cfg(target_os = "linux")]

mod addresses;
mod allocator;
mod arguments;
mod clock;
mod discovery;
mod files;
mod memory_lock;
mod net;
mod notify;
mod process;
mod security;
mod storage;
mod telemetry;
pub mod utility;
mod workers;

use std::process::ExitCode;

use detcd::config::Config;
use detcd::config::flags::{Command, parse_arguments, warnings};
use detcd::report::LogLine;

use self::net::socket;
use self::process::Process;
use self::security::signatures;
use self::telemetry::log::{Log, LogFormat};

/// Makes a panic in any thread terminate the process, as in etcd. Otherwise a member whose disk
/// thread has died would keep running as if healthy.
fn exit_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        // A Go program that panics exits with this code.
        std::process::exit(2);
    }));
}

/// Ignores the signals that a Go program ignores and that would otherwise end the process. A hook
/// that rotates logs may send one of them.
fn ignore_signals() {
    use signal_hook::consts::{
        SIGALRM, SIGIO, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ,
    };
    let named = [SIGALRM, SIGIO, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ];
    // Linux's real-time signals, without 32 to 34, which C libraries reserve for their threads.
    let real_time = 35..=64;
    for signal in
        named.into_iter().chain([rustix::process::Signal::POWER.as_raw()]).chain(real_time)
    {
        // The handler sets a flag that nobody reads. If registering fails, the system lacks the
        // signal, and nobody can send it.
        let _ = signal_hook::flag::register(signal, std::sync::Arc::default());
    }
}

/// Runs `detcd` with these arguments and environment variables.
pub fn serve(arguments: &[String], environment: &[(String, String)]) -> ExitCode {
    exit_on_panic();
    ignore_signals();
    storage::prepare();
    if let Some(line) = arguments::proxy_refusal(arguments) {
        eprintln!("{line}");
        return ExitCode::FAILURE;
    }
    // The flags configure the log, so lines are collected until it is open. If the flags are
    // invalid, the lines go to standard error.
    let mut log_lines = Vec::new();
    let command = parse_arguments(arguments, environment, socket::default_host, &mut log_lines);
    let config = match command {
        Ok(Command::Serve(config)) => Ok(*config),
        Ok(Command::File(path, compat)) => arguments::from_file(&path, compat, &mut log_lines),
        Ok(Command::Help) => {
            print!("{}", arguments::help());
            return ExitCode::SUCCESS;
        }
        Ok(Command::Version(compat)) => {
            print!("{}", arguments::version(compat));
            return ExitCode::SUCCESS;
        }
        Err(error) => Err(error),
    };
    let config = match config {
        Ok(config) => config,
        Err(error) => {
            let lines = error.lines();
            // An error without log lines is one that etcd prints as plain text, such as a command
            // line that cannot be parsed.
            if lines.is_empty() {
                eprintln!("{error}\n{}{}", arguments::USAGE, arguments::hint(&error.text));
            }
            log_lines.extend(lines);
            Log::new(LogFormat::Json).write_all(&log_lines);
            return ExitCode::from(error.exit_code);
        }
    };
    let mut log = match Log::of(&config.flags) {
        Ok(log) => log,
        Err(error) => {
            log_lines.push(LogLine::warn("failed to verify flags").with("error", error));
            Log::new(LogFormat::Json).write_all(&log_lines);
            return ExitCode::FAILURE;
        }
    };
    log.write_all(&log_lines);
    run(config, log)
}

/// Checks the rest of a parsed configuration, and runs the member until it stops.
fn run(mut config: Config, mut log: Log) -> ExitCode {
    log.write_all(&warnings(&config));
    let supported = arguments::refuse_unsupported(&config);
    if let Err(refusal) = supported.and_then(|()| memory_lock::lock_if_asked(&config)) {
        log.write(&refusal);
        return ExitCode::FAILURE;
    }
    let mut log_lines = Vec::new();
    let signer = signatures::signer(&config.auth_token, &mut log_lines);
    log.write_all(&log_lines);
    config.signer = match signer {
        Ok(signer) => signer,
        Err(error) => {
            let lines = [
                LogLine::warn("failed to create token provider").with("flag", "auth-token"),
                // etcd logs this message for a failed start even if discovery is not the cause.
                LogLine::fatal("discovery failed"),
            ];
            log.write_all(&lines.map(|line| line.with("error", &error)));
            return ExitCode::FAILURE;
        }
    };
    match Process::start(config, log) {
        Ok(process) => process.run(),
        Err(code) => code,
    }
}
