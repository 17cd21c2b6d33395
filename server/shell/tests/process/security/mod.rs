//! Tests of who is let in: certificates and their chains, the roles of ports, and tokens.

mod certificates;
mod chains;
mod ports;
mod tokens;
