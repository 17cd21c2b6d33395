//! Prints a deployment as statements of the scenario language.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_language::Vocabulary;
use detsim_language::ast::Flag;
use detsim_language::flags::host_name;
use detsim_language::value::{quoted, quoted_if_needed, show_duration};

use crate::certificates::DAY_S;
use crate::stand_ins::{Certificate, Expiry};
use crate::{Deployment, Member, Side, initial_cluster, scenario_name};

/// A line of `flags` ends at about this column.
const WIDTH: usize = 100;

const HOUR_S: i64 = 3_600;

/// Longer lifetimes are cut to this one. A duration in nanoseconds holds only 584 years, and some
/// certificates are valid for longer.
const LIFETIME_MAX_S: i64 = 200 * 365 * DAY_S;

/// The longest host name that Linux accepts, in bytes. Source: gethostname(2).
const HOST_NAME_MAX: usize = 64;

/// Formats the argument `expires=` of a certificate that was read. The remaining time is rounded
/// down to whole days, or to whole hours if it is less than a day. Less than an hour is kept exact.
fn expires(expiry: Option<&Expiry>) -> String {
    let Some(expiry) = expiry else { return String::new() };
    let left = expiry.left_s.clamp(0, LIFETIME_MAX_S);
    let unit = [DAY_S, HOUR_S].into_iter().find(|unit| left >= *unit).unwrap_or(1);
    format!(" expires={}", show_duration(Duration::from_secs((left - left % unit) as u64)))
}

/// Formats flags as `flags` statements, with as many on a line as fit.
fn flag_lines(host: &str, flags: impl IntoIterator<Item = (String, String)>) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for flag in flags.into_iter().map(|(name, value)| Flag::new(&name, &value).to_string()) {
        match lines.last_mut().filter(|line| line.len() + flag.len() <= WIDTH) {
            Some(line) => *line += &flag,
            None => lines.push(format!("flags {host}{flag}")),
        }
    }
    lines
}

/// The statements that start a member once with other settings.
#[derive(Debug)]
pub struct OneStart {
    /// The statements that change the settings and start the member.
    pub start: Vec<String>,
    /// The statements that restore the settings. They must run after the member is ready.
    pub afterwards: Vec<String>,
}

impl Member {
    /// The statements that change the settings on `host` from this member's to those of `to`.
    ///
    /// `to` must have its configuration file, if any, at the same path as this member, because the
    /// file is written only if its text differs.
    pub fn change_to(&self, host: &str, to: &Member) -> Vec<String> {
        let mut before = self.flags_and_variables();
        let after = to.flags_and_variables();
        let mut lines = Vec::new();
        // No statement removes a single flag, so all are cleared and set again.
        if before.iter().any(|(old, _)| after.iter().all(|(new, _)| old != new)) {
            lines.push(format!("clear-flags {host}"));
            before.clear();
        }
        lines.extend(flag_lines(host, after.into_iter().filter(|flag| !before.contains(flag))));
        if let Some(path) = to.file_path()
            && self.file_text() != to.file_text()
        {
            lines.push(format!(
                "file {host} {} text={}",
                quoted_if_needed(&path),
                quoted(&to.file_text())
            ));
        }
        lines
    }

    /// Starts the member once with other values for some flags. `start` is the statement that
    /// starts it.
    pub fn start_with(&self, host: &str, start: &str, flags: &[(&str, &str)]) -> OneStart {
        if self.file.is_none() {
            let flags = flags.iter().map(|(name, value)| Flag::new(name, value).to_string());
            return OneStart {
                start: vec![format!("{start}{}", String::from_iter(flags))],
                afterwards: Vec::new(),
            };
        }
        let mut changed = self.clone();
        flags.iter().for_each(|(flag, value)| changed.set(flag, value));
        OneStart {
            start: [self.change_to(host, &changed), vec![start.to_owned()]].concat(),
            afterwards: changed.change_to(host, self),
        }
    }
}

impl Deployment {
    /// The members' names in a scenario. These are their own names if the language allows all of
    /// them, and otherwise `n1`, `n2` and so on.
    pub fn names(&self) -> Vec<String> {
        let own = Vec::from_iter(self.members.iter().map(|member| scenario_name(&member.name())));
        match detsim_language::parse(
            "",
            &format!("cluster {}\nstart all", own.join(" ")),
            Vocabulary::default(),
        ) {
            Ok(_) => own,
            Err(_) => (1..=own.len()).map(|number| format!("n{number}")).collect(),
        }
    }

    /// Each member with its name in a scenario.
    pub fn hosts(&self) -> impl Iterator<Item = (String, &Member)> {
        self.names().into_iter().zip(&self.members)
    }

    /// The number of members that bootstrap the cluster. The others are added one by one, as
    /// kubeadm does.
    fn founder_count(&self) -> usize {
        let founders: Vec<&Member> = self.members.iter().filter(|member| !member.joins()).collect();
        // Without a founder, or if a founder also lists members that join, the files describe a
        // cluster that already exists. All members then bootstrap it.
        let grows = !founders.is_empty()
            && founders.iter().all(|member| member.listed().len() == founders.len());
        if grows { founders.len() } else { self.members.len() }
    }

    /// The statements that declare and configure the hosts and the clients. They need
    /// `option exact-flags`.
    pub fn configuration(&self) -> Vec<String> {
        let names = self.names();
        let (founders, joiners) = names.split_at(self.founder_count());
        let mut lines = vec![format!("cluster {}", founders.join(" "))];
        lines.extend(joiners.iter().map(|host| format!("member {host}")));
        lines.extend(self.authorities());
        for (host, member) in self.hosts() {
            lines.push(String::new());
            lines.extend(self.host(&host, member));
        }
        lines.push(String::new());
        lines.extend(self.clients());
        lines
    }

    /// The statements that declare the certificate authorities. If this deployment replaces
    /// another, the other's authorities come first.
    pub fn authorities(&self) -> Vec<String> {
        self.authorities
            .iter()
            .map(|authority| {
                format!("authority {}{}", authority.name, expires(authority.expiry.as_ref()))
            })
            .collect()
    }

    /// The statements that give a host without flags the addresses, settings and files of a member.
    pub fn host(&self, host: &str, member: &Member) -> Vec<String> {
        let addresses: Vec<String> = member.addresses.iter().map(ToString::to_string).collect();
        let name: String = member
            .hostname
            .clone()
            .unwrap_or_else(|| member.name())
            .chars()
            .take(HOST_NAME_MAX)
            .collect();
        let mut lines = vec![format!(
            "host {host} address={} hostname={}",
            addresses.join(","),
            quoted_if_needed(&name)
        )];
        let names = member
            .aliases
            .iter()
            .flatten()
            .filter_map(|alias| host_name(&format!("http://{alias}:0")));
        lines.extend(names.map(|name| format!("resolve {name} to={host}")));
        lines.extend(flag_lines(host, member.flags_and_variables()));
        if let Some(path) = member.file_path() {
            let path = quoted_if_needed(&path);
            lines.push(format!("file {host} {path} text=\"\""));
            let line = |line| format!("file {host} {path} line={}", quoted(line));
            lines.extend(member.file_text().lines().map(line));
        }
        lines.extend(member.certificates.iter().map(|own| self.certificate(host, own)));
        for trusted in &member.trusted {
            let path = quoted_if_needed(&trusted.path);
            let names = self.authority_names(&trusted.authorities);
            lines.push(format!("trust {host} file={path} authorities={names}"));
        }
        lines
    }

    /// The statement that issues a stand-in for one of a host's certificates.
    fn certificate(&self, host: &str, certificate: &Certificate) -> String {
        let Certificate { path, key_path, common_name, names, usages, issuer, expiry, .. } =
            certificate;
        let mut line = format!(
            "certificate {host} file={} key={} by={} cn={} names={}",
            quoted_if_needed(path),
            quoted_if_needed(key_path),
            self.authorities[*issuer].name,
            quoted_if_needed(common_name),
            quoted_if_needed(&names.join(",")),
        );
        if !usages.is_empty() {
            line += &format!(" usages={}", usages.join(","));
        }
        line + &expires(expiry.as_ref())
    }

    /// The distinct names of the authorities with these indices, separated by commas.
    fn authority_names(&self, authorities: &[usize]) -> String {
        let names = BTreeSet::from_iter(authorities)
            .into_iter()
            .map(|index| &*self.authorities[*index].name);
        Vec::from_iter(names).join(",")
    }

    /// The statements that configure the clients' TLS. Clients trust the issuers of the members'
    /// certificates, and present a certificate for the user `root` if the members require one.
    pub fn clients(&self) -> Vec<String> {
        let secured: Vec<&Member> =
            self.members.iter().filter(|member| member.has_tls(Side::Client)).collect();
        // All clients share one certificate, so it is made for the first member that uses TLS.
        let Some(first) = secured.first() else { return Vec::new() };
        let mut lines = Vec::new();
        if let Some(trusted) = first.trusted_by(Side::Client) {
            let is_valid = |authority: &&usize| {
                self.authorities[**authority].expiry.as_ref().is_none_or(|expiry| expiry.left_s > 0)
            };
            // If all authorities have expired, the first one issues the certificate anyway.
            let by = trusted.authorities.iter().find(is_valid).unwrap_or(&trusted.authorities[0]);
            let names = quoted_if_needed(&first.list("client-cert-allowed-hostname").join(","));
            lines.push(format!(
                "certificate clients by={} cn=root names={names}",
                self.authorities[*by].name
            ));
        }
        let issuers: Option<Vec<usize>> =
            secured.iter().map(|member| Some(member.certificate("cert-file")?.issuer)).collect();
        if let Some(issuers) = issuers {
            lines.push(format!("trust clients authorities={}", self.authority_names(&issuers)));
        }
        lines
    }

    /// A member as it must be configured for its first start. One that joins must list exactly the
    /// members that exist by then. A founder must not join, whatever its file says.
    fn at_first(&self, index: usize) -> Member {
        let mut member = self.members[index].clone();
        let founders = self.founder_count();
        let size = founders.max(index + 1);
        if member.joins() && member.listed().len() != size {
            member.set("initial-cluster", &initial_cluster(&self.members[..size]));
        }
        if member.joins() && index < founders {
            member.set("initial-cluster-state", "new");
        }
        member
    }

    /// Whether `first_start` must change a setting temporarily, because the files describe a
    /// cluster that already exists.
    pub fn is_bootstrapped_otherwise(&self) -> bool {
        self.members
            .iter()
            .enumerate()
            .any(|(index, member)| !member.change_to("", &self.at_first(index)).is_empty())
    }

    /// The statements that create the cluster, and then leave each member configured as in its
    /// file. Each member must become ready within the time `within`.
    pub fn first_start(&self, within: Duration) -> Vec<String> {
        let within = show_duration(within);
        let founders = self.founder_count();
        let mut lines = Vec::new();
        let mut restoring = Vec::new();
        let mut starting = Vec::new();
        for (index, (host, member)) in self.hosts().enumerate() {
            let at_first = self.at_first(index);
            lines.extend(member.change_to(&host, &at_first));
            restoring.extend(at_first.change_to(&host, member));
            if index >= founders {
                // etcd accepts a new member only after it has heard from all others for five
                // seconds. The first member has no others to wait for.
                if index > 1 {
                    lines.push("wait 6s".to_owned());
                }
                lines.push(format!("member-add {host} via=leader\nwait 1s"));
            }
            // The founders start together, and each further member starts alone.
            starting.push(host);
            if index + 1 >= founders {
                let hosts = std::mem::take(&mut starting).join(" ");
                lines.extend([
                    format!("start {hosts}"),
                    format!("expect {hosts} ready within={within}"),
                ]);
            }
        }
        [lines, restoring].concat()
    }
}
