//! Which handler gets a request: access control comes first, then redirects, then the path.

use detcd::api::Code;
use detcd::id::CallId;
use detcd::member::io::{Input, PeerCall};
use detcd::time::Monotonic;

use super::PortRole;
use super::gateway::Gateway;
use super::health::Health;
use super::metrics::PROFILES;
use super::{Exchange, HttpConnection, MetricsRequest, NO_SNIFF, TEXT};
use crate::h1::{Framing, Head, Message, Start};
use crate::target::Detour;

/// etcd's refusal of a gateway request whose certificate seems to name a user.
const COMMON_NAME_IGNORED: &str = "CommonName of client sending a request against gateway will be \
                                   ignored and not used as expected\n";

impl HttpConnection {
    /// Answers a complete request, or starts the exchange that will answer it.
    pub(super) fn request(&mut self, message: Message, now: Monotonic, inputs: &mut Vec<Input>) {
        let Message { head, body } = message;
        self.sequence = self.sequence.wrapping_add(1);
        self.deadline = None;
        self.framing = Framing::of(&head);
        // The bridge to HTTP/2 finds the end of a response by its body, so it gets one even for
        // `HEAD`, and drops it itself.
        self.framing.is_head &= self.stream.is_none();
        let Start::Request { method, target } = &head.start else { return };
        let path = head.path();
        let is_client_port = self.role != PortRole::Metrics;
        let has_gateway = is_client_port && self.settings.access.has_gateway;
        let is_gateway_path =
            has_gateway && (path.starts_with("/v3/") || path.starts_with("/v3beta/"));
        self.origin = None;
        // Go's server answers `OPTIONS *` itself, before etcd's access control sees the request.
        if is_client_port && (&**method, &**target) != ("OPTIONS", "*") {
            // The whitelist guards against DNS rebinding, which the server's certificate already
            // prevents with TLS. A request without a host passes only if all hosts do.
            let host = head.field("Host").unwrap_or_default();
            if !self.is_secure
                && let Some(text) = self.settings.access.host_refusal(host)
            {
                return self.answer(421, &[TEXT, NO_SNIFF], &text);
            }
            if is_gateway_path && self.settings.has_common_name && self.settings.access.has_auth() {
                return self.answer(400, &[TEXT, NO_SNIFF], COMMON_NAME_IGNORED);
            }
            self.origin = self.settings.access.allowed_origin(head.field("Origin"));
            if method == "OPTIONS" {
                return self.answer(200, &[], "");
            }
        }
        let subtrees = if is_client_port { self.settings.access.subtrees() } else { Vec::new() };
        if let Some(detour) = Detour::of(method, target, &subtrees) {
            return self.answer(detour.status, &detour.fields(), &detour.body);
        }
        if !is_gateway_path {
            return self.serve_page(&head, inputs);
        }
        match Gateway::find(path) {
            Some(gateway) => self.call(gateway, &head, &body, now, inputs),
            None => self.no_route(404, Code::NotFound, "Not Found"),
        }
    }

    /// Serves a request that is not for the gateway.
    fn serve_page(&mut self, head: &Head, inputs: &mut Vec<Input>) {
        let Start::Request { method, target } = &head.start else { return };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let is_client_port = self.role != PortRole::Metrics;
        let health = Health::parse(path, query);
        let has_profiles = is_client_port && self.settings.access.has_profiles;
        let page = MetricsRequest::at(path, query).filter(|page| match page {
            MetricsRequest::Metrics => true,
            MetricsRequest::Variables => is_client_port,
            MetricsRequest::CommandLine | MetricsRequest::Profile(_) => has_profiles,
        });
        if has_profiles && path == "/debug/pprof/" {
            return self.answer(200, &[TEXT], PROFILES);
        }
        let is_version = is_client_port && path == "/version";
        if page.is_none() && !is_version && health.is_none() {
            return self.answer(404, &[TEXT, NO_SNIFF], "404 page not found\n");
        }
        // etcd leaves `/metrics` and the profiles to library handlers, which accept any method.
        let takes_any_method = page.is_some_and(|page| page != MetricsRequest::Variables);
        if method != "GET" && !takes_any_method {
            return self.answer(405, &[TEXT, NO_SNIFF, ("Allow", "GET")], "Method Not Allowed\n");
        }
        if let Some(page) = page {
            let compresses = page == MetricsRequest::Metrics && head.prefers_gzip();
            self.exchange =
                Some(Exchange::MetricsRequest { page, is_requested: false, compresses });
            return;
        }
        match health {
            Some(health) => self.continue_health(health, inputs),
            None => {
                self.exchange = Some(Exchange::Version);
                inputs.push(Input::PeerCall { id: CallId(self.id()), call: PeerCall::Version });
            }
        }
    }
}
