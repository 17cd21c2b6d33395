//! The event loop's sources: listening sockets and messages from other threads.

use std::io;

use crossbeam_channel::Receiver;
use detcd::config::Config;
use detcd::config::json::list;
use detcd::config::url::strip_scheme;
use detcd::report::LogLine;
use detcd_wire::client::PortRole;
use detcd_wire::node::Port;
use mio::{Poll, Token, Waker};

use crate::net::socket::{Listener, Security};
use crate::security::self_signed;
use crate::security::side::Side;
use crate::security::tls::Tls;
use crate::telemetry::log::Log;
use crate::workers::{Mailbox, Message, Workers};

/// The poll token for messages from other threads.
pub const WAKER: Token = Token(0);

/// The first poll token for listeners. Listeners and connections have separate ranges.
pub const FIRST_LISTENER_TOKEN: usize = 1;
/// The first poll token for connections.
pub const FIRST_CONNECTION_TOKEN: usize = 1 << 20;

/// The listeners, the worker threads and their mailbox.
pub struct EventSources {
    pub listeners: Vec<(Port, Listener)>,
    pub mailbox: Mailbox,
    pub messages: Receiver<Message>,
    pub workers: Workers,
    /// The TLS configurations, indexed by `Side`.
    tls: [Tls; 2],
}

/// The entries of `--listen-client-urls` that are served. As in etcd, a port for gRPC alone serves
/// only TLS if it is listed with both schemes.
pub fn served_client_urls(config: &Config) -> Vec<String> {
    let urls = &config.listen_client_urls;
    let is_grpc_only = !config.flags.list("listen-client-http-urls").is_empty();
    let is_dropped = |url: &str| {
        is_grpc_only
            && Security::of(url) == Security::Plain
            && urls.iter().any(|other| is_twin(other, url))
    };
    urls.iter().filter(|url| !is_dropped(url)).cloned().collect()
}

/// Whether two URLs are one address with and without TLS.
fn is_twin(one: &str, other: &str) -> bool {
    strip_scheme(one) == strip_scheme(other) && Security::of(one) != Security::of(other)
}

/// Binds the addresses of `urls`. On a client port, an address that is listed several times gets
/// one listener, which serves both TLS and plain text if both schemes are listed. On peer and
/// metrics ports such an address is bound twice, which fails, as in etcd.
fn bind(config: &Config, port: Port, urls: &[String], tls: &Tls) -> io::Result<Vec<Listener>> {
    let may_mix = matches!(port, Port::Clients(role) if role != PortRole::Metrics);
    let mut listeners = Vec::new();
    for (at, url) in urls.iter().enumerate() {
        if Security::of(url) == Security::Tls {
            tls.check_listener(strip_scheme(url))?;
        }
        if may_mix && urls[..at].iter().any(|other| strip_scheme(other) == strip_scheme(url)) {
            continue;
        }
        let has_twin = urls.iter().any(|other| is_twin(other, url));
        let hint =
            if has_twin && !may_mix { "; only client ports can serve both schemes" } else { "" };
        let fail = |error: io::Error| io::Error::other(format!("listen {url}: {error}{hint}"));
        let mut listener =
            Listener::bind(url, config.flags.is_on("socket-reuse-port")).map_err(fail)?;
        if has_twin && may_mix {
            listener.security = Security::Either;
        }
        listeners.push(listener);
    }
    Ok(listeners)
}

impl EventSources {
    /// Binds the listeners, starts the workers and logs the startup lines.
    ///
    /// # Errors
    ///
    /// If a certificate cannot be generated or loaded, a port cannot be bound, or the system
    /// refuses a thread or a poll.
    pub fn open(config: &Config, log: &mut Log) -> io::Result<(Poll, EventSources)> {
        self_signed::make_missing(config, log)?;
        let tls = [Side::Client, Side::Peer].map(|side| Tls::of(config, side));
        tls[Side::Peer as usize].check_outbound()?;
        let poll = Poll::new()?;
        let mut listeners = Vec::new();
        let mut listen = |port, urls: &[String]| -> io::Result<()> {
            for mut listener in bind(config, port, urls, &tls[Side::of(port) as usize])? {
                listener
                    .register(poll.registry(), Token(FIRST_LISTENER_TOKEN + listeners.len()))?;
                listeners.push((port, listener));
            }
            Ok(())
        };

        let urls = list(&config.listen_peer_urls);
        log.write(&LogLine::info("configuring peer listeners").with("listen-peer-urls", urls));
        listen(Port::Peers, &config.listen_peer_urls)?;
        let urls = list(&config.listen_client_urls);
        log.write(&LogLine::info("configuring client listeners").with("listen-client-urls", urls));
        let http_urls = config.flags.list("listen-client-http-urls");
        let role = if http_urls.is_empty() { PortRole::All } else { PortRole::Grpc };
        let served = served_client_urls(config);
        for url in config.listen_client_urls.iter().filter(|url| !served.contains(url)) {
            let text = "ignoring a URL without TLS: with --listen-client-http-urls, a gRPC port \
                        cannot serve both schemes";
            log.write(&LogLine::warn(text).with("client-url", url));
        }
        listen(Port::Clients(role), &served)?;
        listen(Port::Clients(PortRole::Http), http_urls)?;
        listen(Port::Clients(PortRole::Metrics), config.flags.list("listen-metrics-urls"))?;
        for error in tls.iter().filter_map(|tls| tls.revoked().err()) {
            let text = "rejecting all certificates until the revocation list can be read";
            log.write(&LogLine::warn(text).with("error", error));
        }
        log.write(&config.startup_line());
        let (mailbox, messages) = Mailbox::new(Waker::new(poll.registry(), WAKER)?);
        let workers = Workers::start(config.clone(), &mailbox)?;
        Ok((poll, EventSources { listeners, mailbox, messages, workers, tls }))
    }

    /// The TLS configuration of one side.
    pub fn tls(&self, side: Side) -> &Tls {
        &self.tls[side as usize]
    }

    /// Like `tls`, to change it.
    pub fn tls_mut(&mut self, side: Side) -> &mut Tls {
        &mut self.tls[side as usize]
    }
}
