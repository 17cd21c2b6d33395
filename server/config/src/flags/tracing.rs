//! `--enable-distributed-tracing` and related flags, which had other names before 3.6.

use super::Settings;

/// Settings for exporting traces to a collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tracing<'a> {
    /// The collector's host and port.
    pub address: &'a str,
    /// The service name reported to the collector.
    pub service: &'a str,
    /// The service instance ID; may be empty.
    pub instance: &'a str,
    /// Calls sampled per million, unless the client has made the sampling decision.
    pub rate: i64,
}

impl Tracing<'_> {
    /// Reads the settings from the flags; `None` if tracing is disabled.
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
