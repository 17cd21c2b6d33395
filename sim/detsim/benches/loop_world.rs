//! Measures the CPU cost of the loop world. Run it with `cargo bench -p detsim`; further words
//! select the measurements by name. When run as a test, it uses small sizes.

use detsim::bench;

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let scale = if words.iter().any(|word| word == "--bench") { 100 } else { 1 };
    let names: Vec<String> = words.into_iter().filter(|word| !word.starts_with("--")).collect();
    print!("{}", bench::table(&bench::measure(&names, scale)));
}
