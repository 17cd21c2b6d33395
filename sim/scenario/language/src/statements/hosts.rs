//! The settings of the statements that configure hosts: their addresses, files and certificates.

use std::net::Ipv4Addr;

use super::names::{check_variables, name};
use crate::ast::{Content, Target, Targets};
use crate::error::did_you_mean;
use crate::flags::OWN_NAME;
use crate::syntax::*;
use crate::value::{Parameter, Settings, ValueType, parameter, switch};

const FILE: Parameter = parameter("file", ValueType::Text, "the file's path on the host");
const BY: Parameter = parameter("by", ValueType::Text, "the signing authority");
const EXPIRES: Parameter = parameter("expires", ValueType::Duration, "the certificate's lifetime");

/// The longest host name that Linux allows, in bytes.
const HOST_NAME_MAX: usize = 64;

/// The settings of `host`.
pub const HOST: Then<&[Parameter]> = Then(
    &[
        parameter("address", ValueType::Text, "the host's IPv4 addresses, separated by commas"),
        parameter("hostname", ValueType::Text, "the host's name"),
    ],
    |_, settings| {
        let is_assignable = |address: Ipv4Addr| !address.is_loopback() && !address.is_unspecified();
        let mut addresses = settings.text("address").into_iter().flat_map(|all| all.split(','));
        if let Some(wrong) = addresses.find(|address| !address.parse().is_ok_and(is_assignable)) {
            Err(format!("expected an IPv4 address like `10.1.0.1`, found `{wrong}`"))
        } else if settings.text("hostname").is_some_and(|name| name.len() > HOST_NAME_MAX) {
            Err(format!("`hostname=` must have at most {HOST_NAME_MAX} bytes"))
        } else if settings.0.is_empty() {
            Err("`host` needs `address=` or `hostname=`".to_owned())
        } else {
            Ok(())
        }
    },
);

syntax! {
    pub const CONTENT: Content;
    Content::Text(text) = [{text: Set("text", QUOTED)}];
    Content::Line(line) = [{line: Set("line", QUOTED)}];
    Content::From(file) = [{file: Set("from", TEXT)}];
}

/// Reads the name in `authority`, and declares it.
pub const NEW_AUTHORITY: Custom<String> = name(|parser| {
    let column = parser.column();
    let name = plain::<String>("a name like `ca`").parse(parser)?;
    if parser.authorities.contains(&name) {
        return invalid(column, format!("the authority `{name}` is already declared"));
    }
    parser.authorities.push(name.clone());
    Ok(name)
});

/// The settings of `certificate`. [`has_paths`] checks `file=` and `key=`.
pub const CERTIFICATE: Then<&[Parameter]> = Then(
    &[
        FILE,
        parameter("key", ValueType::Text, "the path of the private key"),
        BY,
        parameter("cn", ValueType::Text, "the certificate's common name"),
        parameter("names", ValueType::Text, "the IP addresses and DNS names, separated by commas"),
        parameter("usages", ValueType::Words(&["server", "client"]), "the extended key usages"),
        EXPIRES,
    ],
    |parser, settings| {
        let names = settings.text("names").unwrap_or_default().replace(OWN_NAME, "");
        check_variables(parser, &names)?;
        if !names.is_ascii() {
            return Err("`names=` must have only ASCII characters".to_owned());
        }
        let authority =
            settings.text("by").ok_or("`certificate` needs an authority: add `by=ca`")?;
        check_authority(parser, authority)
    },
);

/// The settings of `trust`. [`has_paths`] checks `file=`.
pub const TRUST: Then<&[Parameter]> = Then(
    &[FILE, parameter("authorities", ValueType::Text, "authority names, separated by commas")],
    |parser, settings| {
        let names = settings
            .text("authorities")
            .ok_or("`trust` needs `authorities=` with the names to trust")?;
        names.split(',').try_for_each(|name| check_authority(parser, name))
    },
);

/// The settings of `supervise`.
pub const SUPERVISOR: Then<&[Parameter]> = Then(
    &[
        parameter("by", ValueType::Words(&["systemd", "kubelet", "docker"]), "the supervisor"),
        parameter(
            "restart",
            ValueType::Words(&[
                "no",
                "on-abort",
                "on-abnormal",
                "on-failure",
                "on-success",
                "always",
            ]),
            "when to restart",
        ),
        parameter("delay", ValueType::Duration, "systemd's RestartSec"),
        parameter("start-timeout", ValueType::Duration, "systemd's TimeoutStartSec"),
        parameter("stop-timeout", ValueType::Duration, "the time between SIGTERM and SIGKILL"),
        parameter("start-limit", ValueType::Count, "systemd's StartLimitBurst; 0 for no limit"),
        parameter("start-limit-interval", ValueType::Duration, "systemd's StartLimitIntervalSec"),
        switch("simple", "the unit's Type is not notify"),
        parameter("files", ValueType::Text, "the unit or manifest, and the files that it needs"),
    ],
    |_, settings| {
        if settings.words("by").len() == 1 && settings.words("restart").len() <= 1 {
            return Ok(());
        }
        Err("`supervise` needs one supervisor in `by=`, and at most one policy in `restart=`"
            .to_owned())
    },
);

/// The settings of `http-probe`.
pub const PROBE: Then<&[Parameter]> = Then(
    &[
        parameter("path", ValueType::Text, "the HTTP path that the probe requests"),
        switch("startup", "makes the probe a startup probe"),
        switch("metrics-port", "uses the metrics port, which answers before the member is ready"),
        parameter("delay", ValueType::Duration, "the time from a start to the first request"),
        parameter("period", ValueType::Duration, "the time between requests"),
        parameter("timeout", ValueType::Duration, "how long a request may take"),
        parameter("failures", ValueType::Count, "how many failures in a row restart the member"),
    ],
    |_, settings| match settings.text("path") {
        Some(path) if path.starts_with('/') => Ok(()),
        _ => Err("`http-probe` needs a path, like `path=/livez`".to_owned()),
    },
);

/// The settings of `expire`.
pub const EXPIRE: &[Parameter] = &[FILE];

/// The settings of `renew`.
pub const RENEW: Then<&[Parameter]> = Then(&[FILE, BY, EXPIRES], |parser, settings| {
    settings.text("by").map_or(Ok(()), |name| check_authority(parser, name))
});

fn check_authority(parser: &Parser, name: &str) -> Valid {
    if parser.authorities.iter().any(|known| known == name) {
        return Ok(());
    }
    let suggestion = did_you_mean(name, parser.authorities.iter().map(String::as_str));
    Err(format!("no `authority {name}` is declared above{suggestion}"))
}

/// Whether the settings have all these paths. The clients need none, because they have no files.
pub fn has_paths(targets: &Targets, settings: &Settings, paths: &[&str]) -> bool {
    *targets == [Target::Clients] || paths.iter().all(|path| settings.has(path))
}
