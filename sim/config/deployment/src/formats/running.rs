//! Reads the settings of a running etcd from one of three sources: its command line and environment
//! in `/proc`, its line in the output of `ps`, or the log of its start.

use std::collections::BTreeMap;

use detsim_settings::go_duration;
use regex_lite::Regex;
use serde_json::Value;

use super::command::is_server;
use super::tree::plain;
use super::variables::{Variables, assignment};
use super::{RUNNING, Reader};
use crate::files::Text;
use crate::{Member, Origin, Setting, Topic, Unreadable, initial_cluster};

/// The message of the log line in which etcd lists its settings.
const STARTING: &str = "starting an etcd server";

/// The fields of etcd's `STARTING` log line whose names and values equal those of flags.
const LOGGED: &str = "name data-dir wal-dir force-new-cluster snapshot-count pre-vote \
    initial-advertise-peer-urls listen-peer-urls advertise-client-urls listen-client-urls \
    listen-metrics-urls initial-cluster initial-cluster-state initial-cluster-token \
    quota-backend-bytes max-request-bytes feature-gates";

/// A line of a log that contains a JSON object.
struct Entry<'a> {
    /// The number of the line, counted from 1.
    number: usize,
    line: &'a str,
    fields: Value,
}

impl Reader<'_> {
    /// Reads the member from a copy of `/proc` files, the output of `ps`, or a log. Returns `None`
    /// for a file of any other format.
    pub(super) fn running(&mut self, text: &Text) -> Result<Option<Member>, Unreadable> {
        // The command follows the CPU time in `ps`, and the process ID in `systemctl status`.
        let ps = Regex::new(r"(?m)^[^#\n]*(?:\d:\d\d|─ *\d+) +((?:\S*/)?etcd +-.*)")
            .expect("the pattern is a valid constant");
        // A copy from `/proc` has zero bytes, unless they were replaced by newlines. A script also
        // may have the program on a line of its own, but it exports its variables.
        let has_bare_program =
            text.text.lines().any(|line| !line.contains([' ', '=']) && is_server(line));
        let is_process =
            text.text.contains('\0') || (has_bare_program && !text.text.contains("export "));
        let member = if text.text.contains(STARTING) {
            self.log(text)?
        } else if let Some(found) = ps.captures(&text.text) {
            self.guess(
                &text.at(0),
                Topic::Everything,
                "`ps` does not show the environment.",
                RUNNING,
            );
            let words = Vec::from_iter(found[1].split_whitespace().map(str::to_owned));
            self.member(text, 0, &words, Variables::default())?
        } else if is_process {
            self.process(text)?
        } else {
            return Ok(None);
        };
        Ok(Some(Member { is_generated: true, ..member }))
    }

    /// Reads the contents of `cmdline` and `environ`, in either order. The words may be separated
    /// by zero bytes or by newlines. Fails if the command line is not etcd's.
    fn process(&mut self, text: &Text) -> Result<Member, Unreadable> {
        let mut words = Vec::<String>::new();
        let mut variables = Vec::new();
        let all = text.text.trim_end_matches('\n');
        for word in all.split_terminator(if text.text.contains('\0') { '\0' } else { '\n' }) {
            // The values of these flags look like assignments.
            let is_value = words.last().is_some_and(|last| {
                ["initial-cluster", "feature-gates"].contains(&last.trim_start_matches('-'))
            });
            match assignment(word) {
                Some((name, value)) if !is_value => {
                    variables.push(Setting::variable(text.at(0), name, value))
                }
                _ => words.push(word.to_owned()),
            }
        }
        if !words.first().is_some_and(|first| is_server(first)) {
            return text.at(0).refuse("this is not the command line of etcd");
        }
        if variables.is_empty() {
            self.guess(
                &text.at(0),
                Topic::Everything,
                "This file has etcd's command line, but not its environment.",
                RUNNING,
            );
        }
        self.member(text, 0, &words, variables.into_iter().collect())
    }

    /// Reads the settings of the last start in a log. Lines may have a prefix, as in systemd's
    /// journal. Fails if no `STARTING` line is complete.
    fn log(&mut self, text: &Text) -> Result<Member, Unreadable> {
        let entry = |(number, line)| Some(Entry { number, line, fields: fields(line)? });
        let entries: Vec<Entry<'_>> = text.numbered_lines().filter_map(entry).collect();
        let Some(last_start) = entries.iter().rposition(|entry| entry.line.contains(STARTING))
        else {
            return text
                .find(STARTING, 1)
                .refuse("this log line is truncated: pass the whole line");
        };
        let previous_start =
            entries[..last_start].iter().rposition(|entry| entry.line.contains(STARTING));
        let Entry { number: line, fields: settings, .. } = &entries[last_start];
        // An earlier run may have had another member ID, so only this one shows the peers.
        let last_run = &entries[last_start..];
        // etcd logs its arguments and variables before `STARTING`, so keep the lines before it too.
        let entries = &entries[previous_start.map_or(0, |previous| previous + 1)..];
        let mut member = match self.logged_command(text, *line, entries)? {
            // The logged command is complete only if it gives the name that etcd has used.
            // Otherwise the log lacks some variables, and the settings of `STARTING` must do.
            Some(member) if settings["name"] == member.name() => member,
            _ => {
                self.guess(
                    &text.at(*line),
                    Topic::Settings,
                    "etcd logs only some of its settings.",
                    RUNNING,
                );
                self.member(text, *line, &logged_flags(settings, entries), Variables::default())?
            }
        };
        if settings["initial-cluster"] == "" && member.setting("initial-cluster").is_none() {
            self.recover_peers(&mut member, last_run);
        }
        Ok(Member { release: settings["etcd-version"].as_str().map(str::to_owned), ..member })
    }

    /// Reads the member from the arguments and variables that etcd logged. Returns `None` if the
    /// log lacks the arguments, or if etcd read a configuration file, which overrides them.
    fn logged_command(
        &mut self,
        text: &Text,
        start_line: usize,
        entries: &[Entry<'_>],
    ) -> Result<Option<Member>, Unreadable> {
        let mut words = Vec::new();
        let mut variables = Vec::new();
        for Entry { number, line, fields } in entries {
            if line.contains("-config-file") || line.contains("loaded server conf") {
                return Ok(None);
            }
            if line.contains("Running: ") {
                words = Vec::from_iter(strings(&fields["args"]));
            }
            if let Some(name) = fields["variable-name"].as_str()
                && let Some(value) = fields["variable-value"].as_str()
            {
                variables.push(Setting::variable(text.at(*number), name, value));
            }
        }
        // The binary may have any name, and `member` recognizes only the usual ones.
        let Some(program) = words.first_mut() else { return Ok(None) };
        *program = "etcd".to_owned();
        self.member(text, start_line, &words, variables.into_iter().collect()).map(Some)
    }

    /// Reconstructs `initial-cluster` from the peers in the log. A member that already has data
    /// does not log that flag, but it logs the IDs and URLs of its peers.
    fn recover_peers(&mut self, member: &mut Member, entries: &[Entry<'_>]) {
        // The first peer URL of each member, by its ID.
        let mut peers = BTreeMap::new();
        for Entry { fields, .. } in entries {
            for kind in ["recovered-remote-peer", "added-peer"] {
                // The fields are `recovered-remote-peer-urls` and `added-peer-peer-urls`.
                let urls =
                    fields.get(format!("{kind}-urls")).or(fields.get(format!("{kind}-peer-urls")));
                if let Some(urls) = urls {
                    peers.insert(plain(&fields[format!("{kind}-id")]), plain(&urls[0]));
                }
            }
            // Any other entry lacks this field, which then reads as `null` and matches no ID.
            peers.remove(&plain(&fields["removed-remote-peer-id"]));
        }
        let own_id = entries.iter().find_map(|entry| entry.fields["local-member-id"].as_str());
        match own_id.and_then(|id| peers.remove(id)) {
            Some(url) if !member.peer_urls().contains(&url) => {
                member.infer("initial-advertise-peer-urls", &url, Origin::Derived)
            }
            Some(_) => {}
            None => member.derive_peer_url(),
        }
        let others = String::from_iter(peers.iter().map(|(id, url)| format!(",member-{id}={url}")));
        member.infer(
            "initial-cluster",
            &(initial_cluster(std::slice::from_ref(member)) + &others),
            Origin::Assumed,
        );
        self.guess(
            &member.place,
            Topic::EmptyDisk,
            "A member that has data does not log its initial-cluster, so it may have more peers.",
            RUNNING,
        );
    }
}

/// The items of a list as strings. A single value counts as a list of one item.
fn strings(value: &Value) -> impl Iterator<Item = String> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    items.iter().filter(|item| !item.is_null()).map(plain)
}

/// The JSON object in a line of a log, if the line has one.
fn fields(line: &str) -> Option<Value> {
    serde_json::from_str(line.get(line.find('{')?..=line.rfind('}')?)?).ok()
}

/// Builds a command line from the settings in a log. It lacks the flags that etcd does not log.
fn logged_flags(settings: &Value, entries: &[Entry<'_>]) -> Vec<String> {
    let value = |name: &str| Vec::from_iter(strings(&settings[name])).join(",");
    let nanos =
        |name: &str| go_duration(&value(name)).map(|it| it.as_nanos()).filter(|nanos| *nanos > 0);
    let mut words = vec!["etcd".to_owned()];
    let mut add = |name: &str, value: &str| {
        if !value.is_empty() {
            words.push(format!("--{name}={value}"));
        }
    };
    for name in LOGGED.split(' ') {
        add(name, &value(name));
    }
    // Some releases log the quota under this name.
    add("quota-backend-bytes", &value("quota-size-bytes"));
    // These flags take milliseconds, but are logged as durations.
    for name in ["heartbeat-interval", "election-timeout"] {
        if let Some(nanos) = nanos(name) {
            add(name, &(nanos / 1_000_000).to_string());
        }
    }
    let mode = "auto-compaction-mode";
    let retention = "auto-compaction-retention";
    if let Some(number) = nanos(retention) {
        add(mode, &value(mode));
        // etcd logs a number of revisions as that many nanoseconds.
        let kept = if value(mode) == "revision" { number.to_string() } else { value(retention) };
        add(retention, &kept);
    }
    if settings["initial-corrupt-check"] == true
        && !value("feature-gates").contains("InitialCorrupt")
    {
        add("experimental-initial-corrupt-check", "true");
    }
    for (side, prefix) in [("client", ""), ("peer", "peer-")] {
        if !value(&format!("listen-{side}-urls")).contains("https") {
            continue;
        }
        let info = tls_info(side, entries);
        for (name, value) in info.split(',').filter_map(|part| part.trim().split_once(" = ")) {
            match name {
                "cert" | "key" | "trusted-ca" => add(&format!("{prefix}{name}-file"), value),
                "client-cert-auth" => add(&format!("{prefix}{name}"), value),
                _ => {}
            }
        }
    }
    words
}

/// The TLS settings for `client` or `peer` traffic, as etcd logs them: `name = value, ...`. If the
/// log lacks them, the paths are invented, because etcd serves HTTPS only with a certificate.
fn tls_info(side: &str, entries: &[Entry<'_>]) -> String {
    match entries.iter().rfind(|entry| entry.line.contains(&format!("starting with {side} TLS"))) {
        Some(entry) => plain(&entry.fields["tls-info"]),
        None => format!("cert = /unlogged/{side}.crt, key = /unlogged/{side}.key"),
    }
}
