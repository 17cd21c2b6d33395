//! The `detsim` command with the turmoil world. `detsim --world turmoil` hands over to it.

fn main() -> std::process::ExitCode {
    detsim_hosted_cli::main::<detsim_turmoil::Turmoil>()
}
