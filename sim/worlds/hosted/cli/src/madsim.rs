//! The `detsim` command with the madsim world. `detsim --world madsim` hands over to it.

fn main() -> std::process::ExitCode {
    detsim_hosted_cli::main::<detsim_madsim::Madsim>()
}
