//! `--enable-distributed-tracing` and the flags beside it. Before 3.6 each had another name.

use super::Settings;

/// What a collector of traces is told, and where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tracing<'a> {
    /// Its host and port.
    pub address: &'a str,
    /// What the server is called there.
    pub service: &'a str,
    /// Which of several servers this is; empty for none in particular.
    pub instance: &'a str,
    /// Calls of a million that are told of where no client has decided it.
    pub rate: i64,
}

impl Tracing<'_> {
    /// As the flags say; nothing, if nobody asks for traces.
    pub fn of(flags: &Settings) -> Option<Tracing<'_>> {
        let text = |name| flags.text(flags.effective_flag(name));
        flags.is_on(flags.effective_flag("enable-distributed-tracing")).then(|| Tracing {
            address: text("distributed-tracing-address"),
            service: text("distributed-tracing-service-name"),
            instance: text("distributed-tracing-instance-id"),
            rate: flags.int(flags.effective_flag("distributed-tracing-sampling-rate")),
        })
    }
}
