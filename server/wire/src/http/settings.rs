//! The settings of a client port: its services and its access rules.

use std::sync::Arc;

use detcd::planted::Planted;

use super::Access;
use crate::grpc::{Compressor, GrpcSettings};

/// Limits and access rules for clients.
#[derive(Clone, Debug)]
pub struct ClientSettings {
    /// gRPC settings.
    pub grpc: GrpcSettings,
    /// Shared by all connections.
    pub compressor: Compressor,
    /// HTTP access rules.
    pub access: Arc<Access>,
    /// The connection's certificate has a common name, and `--client-cert-auth` is on.
    pub has_common_name: bool,
    /// See `Config::planted`.
    pub defect: Planted,
}

/// The protocols that a port serves (contract-api.md, section 8.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortRole {
    /// gRPC and HTTP.
    All,
    /// gRPC only; HTTP has a separate port.
    Grpc,
    /// HTTP only.
    Http,
    /// Metrics and health checks.
    Metrics,
}
