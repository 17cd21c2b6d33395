//! Supports the programs that test a Kubernetes controller: it connects a controller to the relay,
//! and the webhooks in a user's manifests to the controller.

mod relay;
mod request;
mod webhooks;

use detsim_hosts::OnKernel;
use detsim_language::fault::Interception;
use detsim_record::MemberIndex;
use detsim_world::{AppEvent, KubernetesPart, Program};

pub use self::relay::Relay;
use self::relay::{Output, Socket};
use super::WithApps;
use crate::process::{Command, Traffic, WORK, lexical};

impl<W: OnKernel> WithApps<W> {
    /// Gives a program what its part in the test needs.
    pub(super) fn equip_for_kubernetes(
        &mut self,
        host: MemberIndex,
        program: &Program,
        command: &mut Command,
    ) {
        match &program.kubernetes {
            None => {}
            Some(KubernetesPart::Controller { token }) => {
                self.relay.admit(host, token);
                command.is_relayed = true;
                command.files.extend(webhooks::certificate());
            }
            Some(KubernetesPart::Step { webhooks }) => {
                for name in &program.files {
                    // kubectl reports a file that cannot be read or parsed.
                    let path = self.inputs.open(name).map(|(path, _)| path);
                    let text = path.and_then(|path| std::fs::read_to_string(path).ok());
                    if let Some(text) = text.and_then(|text| webhooks::redirect(&text, webhooks)) {
                        command.files.insert(lexical(WORK, name), text.into());
                    }
                }
            }
        }
    }

    /// Hands the traffic of a relayed socket to the relay.
    pub(super) fn pass_on(&mut self, socket: Socket, traffic: Traffic) {
        match traffic {
            Traffic::Sent(bytes) => self.relay.sent(socket, &bytes),
            Traffic::Received(records) => self.relay.received(socket, &records),
            Traffic::Closed => self.relay.close(socket),
            Traffic::Connected(_) => unreachable!("the relay begins with a request"),
        }
        self.perform_relayed();
    }

    /// Begins an interception, or ends all.
    pub(super) fn intercept(&mut self, hosts: &[MemberIndex], interception: Option<&Interception>) {
        match interception {
            Some(interception) => self.relay.begin(hosts, interception),
            None => self.relay.end(),
        }
        self.perform_relayed();
    }

    fn perform_relayed(&mut self) {
        for ((host, socket), output) in self.relay.take_outputs() {
            let process = self.apps.get_mut(&host).and_then(|app| app.process.as_mut());
            let (Some(process), kernel) = (process, &mut self.inner.testbed_mut().kernel) else {
                continue;
            };
            match output {
                Output::ToServer(records) => process.relay(kernel, socket, records),
                Output::ToController(bytes) => process.deliver(kernel, socket, Some(bytes)),
                Output::Reset => process.deliver(kernel, socket, None),
                Output::Struck(interception, request) => {
                    self.queue_events(host, vec![AppEvent::Intercepted(interception, request)]);
                }
            }
        }
    }
}
