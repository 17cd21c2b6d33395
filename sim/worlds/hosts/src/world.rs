//! Implements `World` and the runner's other traits once, for every world that uses the simulated
//! hosts, network and disks of `detsim_kernel`. Such a world implements only `Hosts`, `Backups` and
//! [`crate::OnKernel`].

/// Implements `World`, `Faults`, `Clients` and `Simulation` for a type that is `OnKernel`. Rust's
/// orphan rule forbids a blanket implementation, because those traits belong to another crate.
#[macro_export]
macro_rules! implement_world {
    ($world:ident $(<$inner:ident>)?) => { const _: () = {
        use std::time::Duration;
        use detsim_world::*;
        use detsim_kernel::seed::RandomSource;
        use detsim_language::{capability::Capabilities, fault::*};
        use detsim_record::{Call, HostUsage, Internals, MemberIndex, OpId, Time};

        impl$(<$inner: $crate::OnKernel>)? World for $world$(<$inner>)? {
            fn name(&self) -> &'static str { self.testbed().world }
            fn capabilities(&self) -> &Capabilities { &self.testbed().capabilities }
            fn conclude(&mut self, history: &mut detsim_record::History) {
                history.tcp_timeouts = self.testbed().tcp_timeouts();
                history.undecoded = self.testbed().clients.undecoded.clone();
            }
            fn now(&self) -> Time { self.testbed().now() }
            fn simulation(&self) -> Option<&dyn Simulation> { Some(self) }
            fn simulation_mut(&mut self) -> Option<&mut dyn Simulation> { Some(self) }
            fn advance(&mut self, until: Time) -> WorldEvent {
                loop {
                    if let Some(event) = self.take_event() {
                        return event;
                    }
                    match self.testbed_mut().kernel.next(detsim_kernel::Time(until.0)) {
                        None => return WorldEvent::Reached,
                        Some((host, event)) => self.dispatch(host, event),
                    }
                }
            }
        }

        impl$(<$inner: $crate::OnKernel>)? Faults for $world$(<$inner>)? {
            fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
                $crate::faults::inject(self, fault)
            }
            fn link_quality(&self) -> LinkQuality { self.testbed().link.clone() }
            fn effect_counts(&self, target: FaultTarget) -> EffectCounts {
                self.testbed().effect_counts(target)
            }
        }

        impl$(<$inner: $crate::OnKernel>)? Clients for $world$(<$inner>)? {
            fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
                self.testbed_mut().invoke(op, member, call, timeout);
            }
            fn close(&mut self, op: OpId) { self.testbed_mut().close_watch(op); }
            fn log_in(&mut self, token: &str, scope: LoginScope) {
                self.testbed_mut().clients.log_in(token, scope);
            }
            fn keep_response(&mut self, op: OpId, call: &Call, detail: Detail) {
                self.testbed_mut().clients.keep_response(op, call, detail);
            }
            fn response(&self, op: OpId) -> RawResponse { self.testbed().clients.response(op) }
        }

        impl$(<$inner: $crate::OnKernel>)? Simulation for $world$(<$inner>)? {
            fn trace_hash(&self) -> u64 { self.testbed().kernel.hash() }
            fn hash_memory(&mut self) { self.testbed_mut().hashes_memory = true; }
            fn guest_cpu_time(&self) -> Duration { self.cpu_time() }
            fn usage(&self) -> Vec<HostUsage> { self.testbed().usage(|host| self.cpu_usage(host)) }
            fn keep_trace(&mut self) { self.testbed_mut().keep_trace(); }
            fn trace(&self) -> Vec<String> {
                self.testbed().kernel.trace.lines().map(|lines| lines.all()).unwrap_or_default()
            }
            fn branch(&mut self, number: u64, kinds: &[RandomSource]) {
                self.testbed().kernel.streams().branch(number, kinds);
                // This source includes election timeouts. A running process draws those from its
                // own generator, which reseeding the kernel's streams does not reach.
                if kinds.contains(&RandomSource::Clocks) {
                    for member in MemberIndex::below(self.members().len()) {
                        self.reseed(member);
                    }
                }
            }
            fn disk(&self, member: MemberIndex) -> DiskState { self.testbed().disk_state(member) }
            fn commit_in_wal(&self, member: MemberIndex) -> Option<u64> {
                self.testbed().commit_in_wal(member)
            }
            fn files(&self, host: MemberIndex) -> Vec<DiskFile> { self.testbed().files(host) }
            fn process(&self, host: MemberIndex) -> Option<GuestProcess> { self.guest(host) }
            fn quit(&mut self, host: MemberIndex) -> Option<String> { self.quit_guest(host) }
            fn enter(&mut self, member: MemberIndex, generation: usize) {
                self.enter_generation(member, generation);
            }
            fn internals(&mut self) -> Internals { self.take_internals() }
        }
    }; };
}
