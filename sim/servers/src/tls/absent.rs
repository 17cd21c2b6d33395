//! Uninhabited stand-ins for the TLS types, for builds without the `tls` feature.

use std::io;

/// The certificate authority, which this build lacks.
#[derive(Debug)]
pub enum Tls {}

/// The client side of a connection.
#[derive(Debug)]
pub enum Session {}

impl Tls {
    /// There is none.
    pub fn get() -> Option<&'static Tls> {
        None
    }

    /// There is none.
    ///
    /// # Errors
    ///
    /// Always.
    pub fn of_client(_: &super::ClientFiles) -> Result<Tls, String> {
        Err("TLS needs a detsim that was built with `--features tls`".to_owned())
    }

    /// Never called.
    pub fn session_with(&self, _: &str) -> Session {
        match *self {}
    }

    /// Never called.
    pub fn files(&self) -> &[(&'static str, String)] {
        match *self {}
    }

    /// Never called.
    pub fn session(&self) -> Session {
        match *self {}
    }
}

impl Session {
    /// Never called.
    ///
    /// # Errors
    ///
    /// None.
    pub fn encrypt(&mut self, _: &[u8], _: &mut [u8]) -> io::Result<()> {
        match *self {}
    }

    /// Never called.
    ///
    /// # Errors
    ///
    /// None.
    pub fn decrypt(&mut self, _: &[u8], _: &mut [u8]) -> io::Result<()> {
        match *self {}
    }
}
