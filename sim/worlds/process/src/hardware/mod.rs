//! Gives a real process a slower disk or fewer cores than this machine has.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
pub use linux::{Hardware, lacks};

/// Stubs for other systems. `lacks` denies the capabilities, so no limit is ever asked for.
#[cfg(not(target_os = "linux"))]
mod other {
    use std::io;
    use std::path::Path;
    use std::process::{Child, Command};

    use detsim_language::capability::{Capabilities, Capability};
    use detsim_language::fault::{DiskFault, DiskModel};

    pub fn lacks(_: Capability, _: &Path) -> Option<String> {
        Some("that needs Linux".to_owned())
    }

    #[derive(Debug, Default)]
    pub struct Hardware;

    impl Hardware {
        pub fn new(_: &Capabilities, _: &Path) -> io::Result<Hardware> {
            Ok(Hardware)
        }
        pub fn amend_usual_disk(&mut self, _: &DiskModel) -> io::Result<()> {
            Ok(())
        }
        pub fn disk_fault(&mut self, _: &DiskFault) -> io::Result<()> {
            Ok(())
        }
        pub fn slowed(&self) -> u64 {
            0
        }
        pub fn take_cores(&mut self, _: usize, _: usize) -> io::Result<()> {
            Ok(())
        }
        pub fn spawn(&mut self, mut command: Command) -> io::Result<Child> {
            command.spawn()
        }
    }
}
#[cfg(not(target_os = "linux"))]
pub use other::{Hardware, lacks};
