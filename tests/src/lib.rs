//! Black-box tests of the command lines, the scenarios and the formats; they live beside this file.

pub use scripts::peers;

#[cfg(test)]
mod backend;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod bolt;

#[cfg(test)]
mod damage;

#[cfg(test)]
mod database;

#[cfg(test)]
mod driven;

#[cfg(test)]
#[cfg(target_os = "linux")]
mod hex;

#[cfg(test)]
mod histories;

#[cfg(test)]
#[cfg(target_os = "linux")]
mod mapped;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod stored;

#[cfg(test)]
mod pins;

#[cfg(test)]
mod process_world;

#[cfg(test)]
mod reference;
#[cfg(test)]
mod save;

#[cfg(test)]
mod scenarios;

#[cfg(test)]
mod tidy;

#[cfg(test)]
mod wal;
