//! A build without TLS: these types have no values.

use std::io;
use std::path::Path;

#[derive(Debug)]
pub enum Tls {}

#[derive(Debug)]
pub enum Session {}

impl Tls {
    pub(crate) fn generate(_: &Path) -> io::Result<Tls> {
        Err(io::Error::other("this detsim was built without `--features tls`"))
    }

    pub fn flags(&self) -> Vec<(&'static str, String)> {
        match *self {}
    }

    pub fn session(&self) -> Session {
        match *self {}
    }
}

impl Session {
    pub(crate) fn encrypt(&mut self, _: &[u8], _: &mut [u8]) -> io::Result<()> {
        match *self {}
    }

    pub(crate) fn decrypt(&mut self, _: &[u8], _: &mut [u8]) -> io::Result<()> {
        match *self {}
    }
}
