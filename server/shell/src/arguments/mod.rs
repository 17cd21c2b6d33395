//! Command-line handling: help, version and the configuration file.

use std::path::Path;

use detcd::config::flags::{ConfigError, TABLE, find, parse_file};
use detcd::config::{CompatVersion, Config};
use detcd::report::LogLine;
use detcd_tls::lacks_ciphers;

use crate::files;
use crate::net::socket::default_host;
use crate::security::side::Side;

/// The usage text, also shown for invalid arguments.
pub const USAGE: &str = "\
Usage:

  detcd [OPTIONS]
    Start an etcd server.

  detcd --version
    Show the version.

  detcd --help
    Show all options.
";

/// A line `name: description` for each flag that has an effect.
const DESCRIPTIONS: &str = include_str!("flags.txt");
const NO_EFFECT: &str = "Accepted for compatibility; has no effect.";

fn description(flag: &str) -> &'static str {
    let found = DESCRIPTIONS.lines().find_map(|line| line.strip_prefix(flag)?.strip_prefix(": "));
    found.unwrap_or(NO_EFFECT)
}

/// The output of `--help`.
pub fn help() -> String {
    let compat = CompatVersion::NEWEST;
    let mut text = format!("{USAGE}\nOptions, with their defaults:\n\n");
    // Go's `test.*` flags are accepted, as in etcd, but are not worth listing. The one flag that
    // etcd lacks comes last.
    let is_listed = |name: &str| name != "compat-version" && !name.starts_with("test.");
    for flag in TABLE.iter().filter(|flag| flag.is_in(compat) && is_listed(flag.name)) {
        text += &format!("  --{} '{}'\n    {}\n", flag.name, flag.default, description(flag.name));
    }
    text += &format!("\n  --compat-version '{}'\n", compat.name());
    text + "    Which etcd this server behaves like: 3.5, 3.6 or 3.7.\n"
}

/// For an unknown flag, a hint that names the etcd version that has it, if any. `error` is the
/// message of a `ConfigError`. Its wording is that of Go's `flag` package, which detcd must keep.
pub fn hint(error: &str) -> String {
    if let Some(name) = error.strip_prefix("flag provided but not defined: -")
        && let Some(compat) =
            CompatVersion::ALL.into_iter().find(|compat| find(name, *compat).is_some())
    {
        return format!(
            "\netcd {0} has this flag, and so has `detcd --compat-version {0}`.\n",
            compat.name()
        );
    }
    String::new()
}

/// The error message for `grpc-proxy` and `gateway`, etcd's proxy subcommands, which detcd lacks.
pub fn proxy_refusal(arguments: &[String]) -> Option<String> {
    let command = arguments.first()?.as_str();
    matches!(command, "grpc-proxy" | "gateway").then(|| {
        format!(
            "detcd has no {command}: run etcd's own `etcd {command}`, which works in front of detcd"
        )
    })
}

/// The output of `--version`, in etcd's format.
pub fn version(compat: CompatVersion) -> String {
    format!(
        "etcd Version: {}\nGit SHA: detcd-{}\nGo Version: none\nGo OS/Arch: {}/{}\n",
        compat.server_version(),
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        std::env::consts::ARCH,
    )
}

/// Loads the configuration file.
///
/// # Errors
///
/// If the file cannot be read, is not YAML, or holds settings that etcd would refuse.
pub fn from_file(
    path: &str,
    compat: CompatVersion,
    lines: &mut Vec<LogLine>,
) -> Result<Config, ConfigError> {
    let unreadable = |text| ConfigError::unreadable(path, text);
    let bytes = files::read(path).map_err(|error| unreadable(error.to_string()))?;
    let file = detcd::config::yaml::read(&bytes)
        .map(|document| document.value)
        .map_err(|error| unreadable(format!("error converting YAML to JSON: yaml: {error}")))?;
    let config = parse_file(path, &file, compat, default_host, lines)?;
    let loaded = "loaded server configuration, other configuration command line flags and \
                  environment variables will be ignored if provided";
    lines.push(LogLine::info(loaded).with("path", path));
    Ok(config)
}

/// Refuses to start if the configuration requests an unsupported feature, and would use it.
///
/// # Errors
///
/// The fatal log line, if the configuration needs the v2 proxy, or TLS with only unsupported
/// ciphers.
pub fn refuse_unsupported(config: &Config) -> Result<(), LogLine> {
    let refuse = |part, given: &str| {
        let line = LogLine::fatal("this etcd feature is not supported");
        Err(line.with("part", part).with("given", given))
    };
    // As in etcd, the contents of an existing data directory take precedence over `--proxy`.
    let has = |name| Path::new(&config.data_dir).join(name).is_dir();
    if has("proxy") {
        return refuse("the v2 proxy", &format!("{}/proxy", config.data_dir));
    }
    if config.wants_v2_proxy() && !has("member") {
        return refuse("the v2 proxy", "--proxy");
    }
    let uses_tls = [Side::Client, Side::Peer].into_iter().any(|side| side.uses_tls(config));
    if uses_tls && lacks_ciphers(&config.flags) {
        return refuse("any of these ciphers", &config.flags.list("cipher-suites").join(","));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use detcd::config::flags::parse;

    use super::*;

    #[test]
    fn help_describes_exactly_the_flags_that_have_an_effect() {
        let help = help();
        let compat = CompatVersion::NEWEST;
        for flag in TABLE.iter().filter(|flag| flag.is_in(compat)) {
            let Some((_, rest)) = help.split_once(&format!("--{} '", flag.name)) else { continue };
            let given = [("compat-version", compat.name()), (flag.name, flag.default)];
            let config = parse(&given.map(|(name, value)| (name.into(), value.into())));
            let is_idle = config.is_ok_and(|config| config.ignored_flags().next().is_some());
            assert_eq!(rest.lines().nth(1).unwrap().trim() == NO_EFFECT, is_idle, "{}", flag.name);
        }
        for line in DESCRIPTIONS.lines() {
            assert!(help.contains(line.split_once(": ").unwrap().1), "{line}");
        }
    }
}
