//! Upgrades the processes of a history. Up to format 2 they had only their flags.

use detsim_record::{Features, History, ServerProcess, means_true};

/// Gives each process the features that the checkers of its time read from its flags. A process of
/// the current format has them already.
pub(super) fn upgrade(history: &mut History) {
    for process in history.processes.iter_mut().filter(|it| it.features.is_default()) {
        process.features = of_flags(process);
    }
}

fn of_flags(process: &ServerProcess) -> Features {
    let is_on = |flag| process.flag(flag).is_some_and(means_true);
    let number = |flag| process.flag(flag)?.parse().ok().filter(|number| *number > 0);
    let is_nonzero = |flag| {
        process.flag(flag).is_some_and(|value| value.contains(|digit| matches!(digit, '1'..='9')))
    };
    Features {
        signs_tokens: process.flag("auth-token").is_some_and(|kind| kind.starts_with("jwt")),
        client_cert_auth: is_on("client-cert-auth"),
        compacts_automatically: is_nonzero("auto-compaction-retention"),
        checks_corruption: is_nonzero("corrupt-check-time"),
        serves_profiles: is_on("enable-pprof") || process.flag("log-level") == Some("debug"),
        unsafe_no_fsync: is_on("unsafe-no-fsync"),
        streams_max: number("max-concurrent-streams"),
        snapshot_count: number("snapshot-count"),
        catch_up_entries: number("snapshot-catchup-entries"),
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::samples::stale_read;

    use crate::formats::Json;

    #[test]
    fn an_old_record_gets_the_features_of_its_flags() {
        let mut record = stale_read();
        record.recorded_by = None;
        let flags = [("auth-token", "jwt,ttl=1m"), ("experimental-corrupt-check-time", "1s")];
        let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        record.history.processes = vec![super::ServerProcess { flags, ..Default::default() }];
        let read = detsim_record::RunRecord::from_json(&record.to_json()).unwrap();
        let expected =
            super::Features { signs_tokens: true, checks_corruption: true, ..Default::default() };
        assert_eq!(read.history.processes[0].features, expected);
    }
}
