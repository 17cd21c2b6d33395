//! Validation across flags, in etcd's order and with its messages. Source: contract-cluster.md,
//! section 1.4, and each version's source code where they differ.

use super::{ConfigError, Derived, FlagStage, Settings, Tracing};
use crate::CompatVersion::{self, V3_5, V3_6, V3_7};
use crate::quote::{duration, quote};
use crate::rotation::Rotation;
use crate::url::{Url, parse_ip};

/// The longest election timeout, in milliseconds.
const ELECTION_MAX_MS: u64 = 50_000;

/// The election timeout must be at least this many heartbeat intervals.
const ELECTION_HEARTBEATS_MIN: u64 = 5;

/// Verifies all settings. In `derived`, the defaults that other flags rule out must be cleared, and
/// nothing must be filled in yet.
pub(super) fn verify(settings: &Settings, derived: &Derived) -> Result<(), ConfigError> {
    let compat = settings.compat;
    if compat == V3_6 {
        verify_renamed_flags(settings)?;
    }
    verify_logging(settings)?;
    for name in
        ["listen-peer-urls", "listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"]
    {
        verify_bindable(settings.list(name))?;
    }
    let peers = settings.list("initial-advertise-peer-urls");
    let form = "\"host:port\"";
    verify_advertised("initial-advertise-peer-urls", form, peers, compat)?;
    let form = match compat {
        V3_5 | V3_6 => form,
        V3_7 => {
            "in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\""
        }
    };
    let clients = derived.advertise_client_urls.as_deref();
    verify_advertised("advertise-client-urls", form, clients.unwrap_or(&[]), compat)?;
    verify_bootstrap(settings, &derived.initial_cluster)?;
    verify_timing(settings)?;
    if clients.is_none() {
        let text =
            "--advertise-client-urls is required when --listen-client-urls is set explicitly";
        return Err(ConfigError::new(FlagStage::Unadvertised, text.to_owned()));
    }
    match settings.text("auto-compaction-mode") {
        "periodic" | "revision" => {}
        "" if compat == V3_5 => {}
        "" => return Err("undefined auto-compaction-mode".into()),
        mode => return Err(format!("unknown auto-compaction-mode {}", quote(mode)).into()),
    }
    // 3.5 checks the tracing flags last, and later versions check them here.
    if compat > V3_5 {
        verify_tracing(settings)?;
    }
    verify_checkpoints_and_hash_checks(settings)?;
    verify_tls(settings)?;
    if compat == V3_5 {
        verify_tracing(settings)?;
    }
    Ok(())
}

/// Refuses a flag that is set together with the `experimental-` flag that it replaces. Only 3.6 has
/// both names.
fn verify_renamed_flags(settings: &Settings) -> Result<(), String> {
    // Unlike the other pairs, this one conflicts only if both of its values are nonzero.
    let unary_warning_flags =
        ["warning-unary-request-duration", "experimental-warning-unary-request-duration"];
    if unary_warning_flags.iter().all(|name| settings.nanos(name) != 0) {
        return Err("both --experimental-warning-unary-request-duration and \
                    --warning-unary-request-duration flags are set. \
                    Use only --warning-unary-request-duration"
            .into());
    }
    for new in settings.explicit().filter(|name| !unary_warning_flags.contains(name)) {
        let old = format!("experimental-{new}");
        if settings.is_explicit(&old) {
            return Err(format!(
                "cannot set --{old} and --{new} at the same time, please use --{new} only"
            ));
        }
    }
    Ok(())
}

fn verify_logging(settings: &Settings) -> Result<(), ConfigError> {
    match settings.text("logger") {
        "zap" => {}
        "capnslog" => return Err("--logger=capnslog is removed in v3.5".into()),
        other => return Err(format!("unknown logger option {}", quote(other)).into()),
    }
    let outputs = settings.list("log-outputs");
    if outputs.len() > 1 && outputs.iter().any(|output| output == "default") {
        return Err("multi logoutput for \"default\" is not supported yet".into());
    }
    if outputs.len() > 1 && outputs.iter().any(|output| output == "systemd/journal") {
        return Err("--log-outputs cannot combine systemd/journal with other outputs".into());
    }
    if settings.is_on("enable-log-rotation") {
        let streams = ["default", "stderr", "stdout"];
        let files = outputs.iter().filter(|output| !streams.contains(&output.as_str())).count();
        // Like etcd, this accepts several outputs of which none is a file.
        if files > 1 || files == 0 && outputs.len() == 1 {
            return Err("--log-outputs requires a single file path when \
                        --log-rotate-config-json is defined"
                .into());
        }
        Rotation::parse(settings.text("log-rotation-config-json"))
            .map_err(|error| error.to_string())?;
    }
    let level = settings.text("log-level");
    let levels = ["", "debug", "info", "warn", "error", "dpanic", "panic", "fatal"];
    let lower = level.to_ascii_lowercase();
    let is_alias_of_warn = lower == "warning" && settings.compat >= V3_7;
    if !levels.contains(&&*lower) && !is_alias_of_warn {
        let text = format!("unrecognized level: {}", quote(level));
        return Err(ConfigError::new(FlagStage::Panic, text));
    }
    let format = settings.text("log-format");
    if settings.compat > V3_5 && !["", "json", "console"].contains(&format) {
        return Err(format!("unknown log format: {format}, supported values json, console").into());
    }
    Ok(())
}

/// A listen URL needs an IP address or `localhost`; names are not resolved.
fn verify_bindable(urls: &[String]) -> Result<(), String> {
    for text in urls {
        let url = parsed(text);
        if url.is_unix() {
            continue;
        }
        let (host, _) = host_port(&url)?;
        if host != "localhost" && parse_ip(host).is_none() {
            return Err(format!("expected IP in URL for binding ({text})"));
        }
    }
    Ok(())
}

/// An advertised URL needs a host and a port. `form` is how the error message describes that.
fn verify_advertised(
    name: &str,
    form: &str,
    urls: &[String],
    compat: CompatVersion,
) -> Result<(), String> {
    for text in urls {
        let url = parsed(text);
        if url.is_unix() && compat == V3_7 {
            continue;
        }
        let why = match host_port(&url) {
            Ok(("", _)) => format!("unexpected empty host ({text})"),
            Ok(_) => continue,
            Err(why) => why,
        };
        let all = quote(&urls.join(","));
        return Err(format!("--{name} {all} must be {form} ({why})"));
    }
    Ok(())
}

fn parsed(text: &str) -> Url {
    Url::parse(text).expect("a flag's URLs were parsed when it was read")
}

/// Only Unix socket URLs can lack a port here; others were rejected during parsing.
fn host_port(url: &Url) -> Result<(&str, &str), String> {
    let missing = || match url.host.as_str() {
        "" => "missing port in address".to_owned(),
        host => format!("address {host}: missing port in address"),
    };
    url.host_port().ok_or_else(missing)
}

fn verify_bootstrap(settings: &Settings, initial_cluster: &str) -> Result<(), String> {
    let endpoints = settings.list("discovery-endpoints");
    let ways = [
        !settings.text("discovery").is_empty(),
        !initial_cluster.is_empty(),
        !settings.text("discovery-srv").is_empty(),
        !endpoints.is_empty(),
    ];
    if ways.into_iter().filter(|is_used| *is_used).count() > 1 {
        let choice = match settings.compat {
            V3_5 => "\"initial-cluster\", \"discovery\" or \"discovery-srv\"",
            V3_6 => {
                "\"initial-cluster\", \"discovery\", \"discovery-endpoints\" or \"discovery-srv\""
            }
            V3_7 => "\"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"",
        };
        return Err(format!(
            "multiple discovery or bootstrap flags are set. Choose one of {choice}"
        ));
    }
    let v3_flags = ["token", "cert", "key", "cacert", "user", "password"];
    let uses_v3 = !endpoints.is_empty()
        || v3_flags.iter().any(|name| !settings.text(&format!("discovery-{name}")).is_empty());
    // As in etcd, only `--discovery-proxy` counts as a v2 setting, whatever the message says.
    if uses_v3 && !settings.text("discovery-proxy").is_empty() {
        return Err("both v2 discovery settings (discovery, discovery-proxy) and v3 discovery \
                    settings (discovery-token, discovery-endpoints, discovery-cert, \
                    discovery-key, discovery-cacert, discovery-user, discovery-password) are set"
            .into());
    }
    if settings.text("discovery-token").is_empty() != endpoints.is_empty() {
        return Err("both --discovery-token and --discovery-endpoints must be set".into());
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return Err("--discovery-endpoints must not contain empty endpoints".into());
    }
    Ok(())
}

fn verify_timing(settings: &Settings) -> Result<(), String> {
    let heartbeat = settings.uint("heartbeat-interval");
    let election = settings.uint("election-timeout");
    if heartbeat == 0 {
        return Err("--heartbeat-interval must be >0 (set to 0ms)".into());
    }
    if election == 0 {
        return Err("--election-timeout must be >0 (set to 0ms)".into());
    }
    if heartbeat.saturating_mul(ELECTION_HEARTBEATS_MIN) > election {
        return Err(format!(
            "--election-timeout[{election}ms] should be at least as \
             {ELECTION_HEARTBEATS_MIN} times as --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    if election > ELECTION_MAX_MS {
        return Err(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than \
             {ELECTION_MAX_MS}ms"
        ));
    }
    Ok(())
}

fn verify_tracing(settings: &Settings) -> Result<(), String> {
    let Some(tracing) = Tracing::of(settings) else { return Ok(()) };
    // The rate is in samples per million. Both bounds are allowed, whatever the messages say.
    let why = match tracing.rate {
        0..=1_000_000 => return Ok(()),
        ..0 => "tracing sampling rate must be positive",
        _ => "tracing sampling rate must be less than 1000000",
    };
    // The misspelling is etcd's.
    Err(format!("distributed tracing configurition is not valid: ({why})"))
}

fn verify_checkpoints_and_hash_checks(settings: &Settings) -> Result<(), String> {
    if settings.has_feature("LeaseCheckpointPersist") && !settings.has_feature("LeaseCheckpoint") {
        return Err(match settings.compat {
            V3_5 => {
                "setting experimental-enable-lease-checkpoint-persist requires \
                 experimental-enable-lease-checkpoint"
            }
            V3_6 | V3_7 => {
                "enabling feature gate LeaseCheckpointPersist requires enabling \
                 feature gate LeaseCheckpoint"
            }
        }
        .into());
    }
    // Zero turns the check off, which a negative interval does not ask for. With one, etcd 3.5
    // checks without a pause, and later versions panic.
    let interval = settings.effective_flag("corrupt-check-time");
    if settings.nanos(interval) < 0 {
        let given = duration(settings.nanos(interval));
        return Err(format!("--{interval} must be >=0 (set to {given})"));
    }
    for name in ["experimental-compact-hash-check-time", "compact-hash-check-time"] {
        if settings.get(name).is_none() {
            continue;
        }
        let nanos = settings.nanos(name);
        if nanos <= 0 {
            return Err(format!("--{name} must be >0 (set to {})", duration(nanos)));
        }
    }
    Ok(())
}

fn verify_tls(settings: &Settings) -> Result<(), String> {
    let lowest = settings.text("tls-min-version");
    let highest = settings.text("tls-max-version");
    for version in [lowest, highest] {
        if !["", "TLS1.2", "TLS1.3"].contains(&version) {
            return Err(format!(
                "unexpected TLS version {} (must be one of: TLS1.2, TLS1.3)",
                quote(version)
            ));
        }
    }
    // The names of the versions sort in their order.
    if !highest.is_empty() && lowest > highest {
        return Err(format!("min version ({lowest}) is greater than max version ({highest})"));
    }
    if lowest == "TLS1.3" && !settings.list("cipher-suites").is_empty() {
        return Err("cipher suites cannot be configured when only TLS1.3 is enabled".into());
    }
    Ok(())
}
