//! The options that name a running cluster. They have the same names as in etcdctl.
//! The passwords among them are hidden wherever a report shows the command line.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use detsim_jobs::engine::{Context, Usage};
use detsim_outcomes::command::Command;
use detsim_process::external::Cluster;
use detsim_servers::tls::{ClientFiles, Tls};

use super::Configure;

/// etcd's default client port.
const PORT: u16 = 2379;

/// Options that select a running cluster.
#[derive(Args, Debug)]
#[command(next_help_heading = "A cluster that already runs")]
pub struct EndpointArgs {
    /// Send the requests to these running members, instead of starting a cluster. detsim writes
    /// only below a new key prefix, deletes those keys afterwards, and refuses every statement that
    /// would change the cluster.
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["world", "server", "tls"])]
    endpoints: Vec<String>,
    /// Each run puts its keys below a random name under this prefix. Default: /detsim.
    #[arg(long, value_name = "KEY", requires = "endpoints")]
    prefix: Option<String>,
    /// Verify the members' certificates with this CA certificate.
    #[arg(long, value_name = "FILE", requires = "endpoints")]
    cacert: Option<PathBuf>,
    /// Present this client certificate.
    #[arg(long, value_name = "FILE", requires_all = ["endpoints", "key"])]
    cert: Option<PathBuf>,
    /// The key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Do not verify the members' certificates.
    #[arg(long, requires = "endpoints")]
    insecure_skip_tls_verify: bool,
    /// Log in as this user.
    #[arg(long, value_name = "NAME[:PASSWORD]", requires = "endpoints")]
    user: Option<String>,
    /// The user's password. Default: the variable ETCDCTL_PASSWORD.
    #[arg(long, requires = "user")]
    password: Option<String>,
}

/// One value of `--endpoints`.
struct Endpoint {
    host: String,
    port: u16,
    /// Whether the scheme asks for TLS, or `None` if the URL has no scheme.
    has_tls: Option<bool>,
}

/// Parses `[SCHEME://]HOST[:PORT]`. An IPv6 address must be in brackets.
fn parse(url: &str) -> Result<Endpoint, Usage> {
    let wrong = || {
        Usage(format!(
            "--endpoints: expected `http://HOST:PORT` or `https://HOST:PORT`, found `{url}`"
        ))
    };
    let (has_tls, address) = match url.trim_end_matches('/').split_once("://") {
        Some((scheme @ ("http" | "https"), address)) => (Some(scheme == "https"), address),
        Some(_) => return Err(wrong()),
        None => (None, url),
    };
    let (host, port) = match address.rsplit_once(':') {
        // The last colon of an IPv6 address without a port is inside the brackets.
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().map_err(|_| wrong())?),
        _ => (address, PORT),
    };
    let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(ipv6) => ipv6,
        None if host.contains(':') => return Err(wrong()),
        None => host,
    };
    if host.is_empty() || host.contains(['/', '@']) {
        return Err(wrong());
    }
    Ok(Endpoint { host: host.to_owned(), port, has_tls })
}

impl Configure for EndpointArgs {
    fn configure(&self, context: &mut Context) -> Result<(), Usage> {
        context.cluster = self.cluster()?;
        Ok(())
    }
}

impl EndpointArgs {
    /// The cluster that the options describe, or `None` without `--endpoints`.
    fn cluster(&self) -> Result<Option<Cluster>, Usage> {
        let parsed = self.endpoints.iter().map(|url| parse(url)).collect::<Result<Vec<_>, _>>()?;
        let files = ClientFiles {
            cacert: self.cacert.clone(),
            identity: self.cert.clone().zip(self.key.clone()),
            insecure_skip_tls_verify: self.insecure_skip_tls_verify,
        };
        // As in etcdctl, a URL without a scheme uses TLS if any TLS option is given, and a URL
        // with `http://` never does.
        let mut tls_by_endpoint = parsed
            .iter()
            .map(|endpoint| endpoint.has_tls.unwrap_or(files != ClientFiles::default()));
        let Some(has_tls) = tls_by_endpoint.next() else { return Ok(None) };
        if tls_by_endpoint.any(|other| other != has_tls) {
            return Err(Usage(
                "--endpoints: some URLs use TLS and others do not; write all with `https://`, \
                 or all with `http://`"
                    .to_owned(),
            ));
        }
        let tls = has_tls.then(|| Tls::of_client(&files)).transpose().map_err(Usage)?;
        Ok(Some(Cluster {
            endpoints: parsed.into_iter().map(|endpoint| (endpoint.host, endpoint.port)).collect(),
            // All runs of the process share these settings, so they are never freed.
            tls: tls.map(|tls| &*Box::leak(Box::new(tls))),
            login: self.login()?,
            prefix: self.prefix.clone().unwrap_or_else(|| "/detsim".to_owned()),
        }))
    }

    /// The name and the password of the user, if there is one.
    fn login(&self) -> Result<Option<(String, String)>, Usage> {
        let Some(user) = &self.user else { return Ok(None) };
        // As in etcdctl, a colon is part of the name if `--password` is given.
        if let Some(password) = &self.password {
            return Ok(Some((user.clone(), password.clone())));
        }
        if let Some((name, password)) = user.split_once(':') {
            return Ok(Some((name.to_owned(), password.to_owned())));
        }
        let password = std::env::var("ETCDCTL_PASSWORD").map_err(|_| {
            Usage("--user needs a password: use --password or ETCDCTL_PASSWORD".to_owned())
        })?;
        Ok(Some((user.clone(), password)))
    }
}

/// A command line with all passwords hidden, for use in reports. `words` begins with the program's
/// name.
pub fn own_command(words: &[OsString]) -> Command {
    let words = Vec::from_iter(words.iter().skip(1).map(|word| word.display().to_string()));
    let shown = without_passwords(&words);
    Command::new(["detsim"]).with(shown)
}

/// Hides the values of `--password`, and what follows the colon in those of `--user`.
fn without_passwords(words: &[String]) -> Vec<String> {
    let mut shown = Vec::new();
    let mut previous = "";
    for word in words {
        let (option, value) = match previous {
            "--user" | "--password" => (previous, word.as_str()),
            _ => word.split_once('=').unwrap_or_default(),
        };
        let password = match option {
            "--password" => Some(value),
            "--user" => value.split_once(':').map(|(_, password)| password),
            _ => None,
        };
        shown.push(match password.and_then(|password| word.strip_suffix(password)) {
            Some(kept) => format!("{kept}PASSWORD"),
            None => word.clone(),
        });
        previous = word;
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_by_etcdctl() {
        let of = |url| {
            parse(url)
                .ok()
                .map(|Endpoint { host, port, has_tls }| format!("{host} {port} {has_tls:?}"))
        };
        assert_eq!(of("https://[::1]:22379/").unwrap(), "::1 22379 Some(true)");
        assert_eq!(of("etcd.test").unwrap(), "etcd.test 2379 None");
        assert_eq!(["unix://socket", "http://a:b", "http://a/b", ""].map(of), [const { None }; 4]);
        assert_eq!(["fe80::1", "[::1:2379", "[]"].map(of), [const { None }; 3]);
    }

    #[test]
    fn no_report_shows_a_password() {
        let words =
            ["--user", "a:b=c", "--user=a:b", "--password", "x=y", "--password=x", "--user", "a"];
        let shown = without_passwords(&words.map(str::to_owned)).join(" ");
        assert_eq!(
            shown,
            "--user a:PASSWORD --user=a:PASSWORD --password PASSWORD --password=PASSWORD --user a"
        );
    }

    #[test]
    fn an_argument_need_not_be_utf8() {
        use std::os::unix::ffi::OsStringExt;

        let words = ["detsim".into(), "check".into(), OsString::from_vec(b"a\xff.json".to_vec())];
        assert!(own_command(&words).to_string().contains("a\u{fffd}.json"));
    }
}
