//! Flags from the environment: `ETCD_` and the flag's name in capitals.
//! Source: contract-cluster.md, section 1.1.

use super::{ConfigError, FlagStage, Settings, TABLE, store_flag};
use crate::CompatVersion;
use crate::quote::quote;
use crate::report::LogLine;

const PREFIX: &str = "ETCD_";

fn variable(flag: &str) -> String {
    PREFIX.to_owned() + &flag.to_uppercase().replace('-', "_")
}

/// Adds flags from the environment to those of the command line. An empty variable sets nothing,
/// but any variable for a flag that is also on the command line is an error.
pub(super) fn add_from_environment(
    environment: &[(String, String)],
    compat: CompatVersion,
    pairs: &mut Vec<(String, String)>,
    lines: &mut Vec<LogLine>,
) -> Result<(), ConfigError> {
    // This serves only to check each value, so that an error can name its variable.
    let mut settings = Settings::defaults(compat);
    for (name, value) in environment.iter().filter(|(name, _)| name.starts_with(PREFIX)) {
        // Container images set it to the release that they contain.
        if name == "ETCD_VERSION" && !value.is_empty() {
            let line = LogLine::warn("cannot set special environment variable");
            lines.push(line.with("key", name).with("value", value));
            continue;
        }
        let flag = TABLE.iter().find(|flag| flag.is_in(compat) && variable(flag.name) == *name);
        if flag.is_some_and(|flag| pairs.iter().any(|(given, _)| given == flag.name)) {
            return Err(ConfigError::new(FlagStage::Shadowed, name.clone()));
        }
        // As in etcd, an empty variable gets this warning even if it names a flag.
        let Some(flag) = flag.filter(|_| !value.is_empty()) else {
            let line = LogLine::warn("unrecognized environment variable");
            lines.push(line.with("environment-variable", format!("{name}={value}")));
            continue;
        };
        store_flag(flag, value, &mut settings)
            .map_err(|cause| format!("invalid value {} for {name}: {cause}", quote(value)))?;
        // Like etcd, this logs every value, even that of `ETCD_DISCOVERY_PASSWORD`.
        let text = "recognized and used environment variable";
        let line = LogLine::info(text).with("variable-name", name);
        lines.push(line.with("variable-value", value));
        pairs.push((flag.name.to_owned(), value.clone()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{Command, parse_arguments};
    use super::*;

    fn with(
        line: &str,
        environment: &[(&str, &str)],
    ) -> (Result<Command, ConfigError>, Vec<String>) {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let environment: Vec<(String, String)> = environment.iter().map(owned).collect();
        let mut lines = Vec::new();
        let command = parse_arguments(&words, &environment, || None, &mut lines);
        (command, lines.into_iter().map(|line| line.message).collect())
    }

    #[test]
    fn variables_set_flags_and_unknown_etcd_variables_cause_a_warning() {
        let variables = [("ETCD_NAME", "a"), ("ETCD_PRE_VOTE", ""), ("ETCD_X", "1"), ("HOME", "/")];
        let (command, lines) = with("--max-wals 3", &variables);
        let Ok(Command::Serve(config)) = command else { panic!("it is a good command line") };
        assert_eq!((config.name.as_str(), config.max_wals, config.pre_vote), ("a", 3, true));
        let unknown = "unrecognized environment variable";
        assert_eq!(lines, ["recognized and used environment variable", unknown, unknown]);
    }

    #[test]
    fn the_version_variable_is_ignored() {
        let (command, lines) = with("", &[("ETCD_VERSION", "3.7.4")]);
        assert!(matches!(command, Ok(Command::Serve(_))));
        assert_eq!(lines, ["cannot set special environment variable"]);
    }

    #[test]
    fn a_file_replaces_all_other_settings_but_the_compat_version() {
        let variables =
            [("ETCD_CONFIG_FILE", "f"), ("ETCD_COMPAT_VERSION", "3.5"), ("ETCD_MAX_WALS", "x")];
        let (command, _) = with("--max-wals 3 --proxy off --heartbeat-interval 0", &variables);
        assert_eq!(command, Ok(Command::File("f".to_owned(), CompatVersion::V3_5)));
    }

    #[test]
    fn a_shadowed_or_invalid_variable_is_fatal() {
        let (command, _) = with("--name b", &[("ETCD_NAME", "a")]);
        let error = command.unwrap_err();
        let line = &error.lines()[0];
        assert!(line.message.starts_with("conflicting environment variable is shadowed"));
        assert_eq!(line.fields, [("environment-variable", "ETCD_NAME".to_owned())]);
        assert_eq!(error.exit_code, 1);
        let (command, _) = with("", &[("ETCD_MAX_WALS", "many")]);
        let error = command.unwrap_err();
        assert_eq!(error.text, "invalid value \"many\" for ETCD_MAX_WALS: parse error");
        assert_eq!(error.exit_code, 1);
        let (command, _) = with("", &[("ETCD_DATA_DIR", "caf\u{fffd}")]);
        assert!(command.unwrap_err().text.ends_with("for ETCD_DATA_DIR: not UTF-8"));
        let (command, _) = with("", &[("ETCD_FEATURE_GATES", "NoSuchGate=true")]);
        let text = command.unwrap_err().text;
        assert!(text.ends_with("for ETCD_FEATURE_GATES: unrecognized feature gate: NoSuchGate"));
    }
}
