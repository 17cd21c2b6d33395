//! Tests of access control: certificates and their chains, what each port serves, and tokens.

mod certificates;
mod chains;
mod ports;
mod tokens;
