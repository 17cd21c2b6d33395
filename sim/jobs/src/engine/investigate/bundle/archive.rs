//! The file format of a bundle: a tar archive, compressed with gzip.
//!
//! It holds `manifest.json`, `run.plan`, `run.json` (the record), and each carried file in the
//! directory `files`, named by its SHA-256. No other name in a bundle is ever used as a path.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use detsim_record::text;
use detsim_sandbox::Input;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

/// The version of the format.
pub const FORMAT: u64 = 2;
const MANIFEST: &str = "manifest.json";
pub const PLAN: &str = "run.plan";
pub const RECORD: &str = "run.json";
/// The directory of the carried files.
pub const FILES: &str = "files";
/// A bundle is read into memory, and may expand to this size. A larger one counts as damaged.
const BYTES_MAX: u64 = text::bytes_max::RECORD;

/// The programs and files that a run read from its machine. Each is identified by the SHA-256 of
/// its content, in hexadecimal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the bundle's format.
    pub format: u64,
    /// Whether the bundle also contains those programs and files.
    pub carries_files: bool,
    /// Whether it contains the servers and their tool, although it lacks the other files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub carries_servers: bool,
    /// The checksums of the server binaries, in the order of `server=N`.
    pub servers: Vec<String>,
    /// The checksum of the first server's `etcdutl`, if the run needs that tool.
    pub utility: Option<String>,
    /// The files that the run's programs have looked for.
    pub inputs: Vec<Entry>,
}

/// Which of the programs and files of a run its bundle contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Carried {
    /// Only their checksums.
    Nothing,
    /// The server binaries and their tool, but none of the user's files, which may be secret.
    Servers,
    /// All of them.
    Everything,
}

impl Manifest {
    /// What the bundle contains.
    pub const fn carried(&self) -> Carried {
        match (self.carries_files, self.carries_servers) {
            (true, _) => Carried::Everything,
            (false, true) => Carried::Servers,
            (false, false) => Carried::Nothing,
        }
    }

    /// Checks the format before the fields, because other formats have other fields.
    fn parse(text: &str) -> Result<Manifest, String> {
        let invalid = |error| damaged(format!("{MANIFEST}: {error}"));
        let manifest: serde_json::Value = serde_json::from_str(text).map_err(invalid)?;
        match manifest["format"].as_u64() {
            Some(newer) if newer > FORMAT => Err(format!(
                "the bundle has format {newer}, which this detsim cannot read: upgrade detsim"
            )),
            // Format 1 differs from the current one only in how it lists inputs.
            Some(1) if manifest["inputs"].get(0).is_some() => Err(
                "the bundle lists its files in format 1, which this detsim cannot read: replay \
                 it with the detsim that wrote it"
                    .to_owned(),
            ),
            _ => serde_json::from_value(manifest).map_err(invalid),
        }
    }
}

/// A file that a sandboxed program has looked for.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The name under which the program looked for it.
    pub name: String,
    /// What the program found there.
    #[serde(flatten)]
    pub input: Input,
}

/// The content of a bundle.
#[derive(Debug)]
pub struct Archive {
    pub manifest: Manifest,
    pub plan: String,
    pub record: String,
    /// The carried files, by their SHA-256.
    pub files: BTreeMap<String, Vec<u8>>,
}

/// The checksum of `bytes`, in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    detsim_servers::sha256(bytes).expect("reading from memory cannot fail")
}

impl Archive {
    /// The content of the bundle's file.
    pub fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let mut append = |name: &str, bytes: &[u8]| {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o644);
            tar.append_data(&mut header, name, bytes)
        };
        append(MANIFEST, &serde_json::to_vec_pretty(&self.manifest)?)?;
        append(PLAN, self.plan.as_bytes())?;
        append(RECORD, self.record.as_bytes())?;
        for (sum, bytes) in &self.files {
            append(&format!("{FILES}/{sum}"), bytes)?;
        }
        tar.into_inner()?.finish()
    }

    /// Reads and verifies a bundle. `files` then has the checksums of all that the
    /// manifest says is carried. The error is a sentence for the user.
    pub fn read(path: &Path) -> Result<Archive, String> {
        let file = File::open(path).map_err(|error| error.to_string())?;
        let mut entries = read_entries(file).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => format!("the bundle cannot be unpacked: {error}"),
            _ => damaged(error),
        })?;
        let mut take_text = |name: &str| {
            let bytes = entries
                .remove(name)
                .ok_or_else(|| damaged(format!("it does not contain {name}")))?;
            String::from_utf8(bytes).map_err(|error| damaged(format!("{name}: {error}")))
        };
        let manifest = Manifest::parse(&take_text(MANIFEST)?)?;
        let plan = take_text(PLAN)?;
        let record = take_text(RECORD)?;
        // All remaining entries must be carried files.
        let mut files = BTreeMap::new();
        for (name, bytes) in entries {
            let sum = sha256(&bytes);
            if name != format!("{FILES}/{sum}") {
                return Err(damaged(format!(
                    "the content of its entry {name:?} does not match the SHA-256 in that name"
                )));
            }
            files.insert(sum, bytes);
        }
        let inputs = manifest.inputs.iter().flat_map(|entry| &entry.input.sha256);
        let inputs = inputs.filter(|_| manifest.carried() == Carried::Everything);
        let mut needed = manifest.servers.iter().chain(&manifest.utility).chain(inputs);
        if manifest.carried() != Carried::Nothing
            && let Some(sum) = needed.find(|sum| !files.contains_key(*sum))
        {
            return Err(damaged(format!(
                "it lacks the file with the SHA-256 {sum:?}, which its manifest lists"
            )));
        }
        Ok(Archive { manifest, plan, record, files })
    }
}

/// The message for a bundle that is not as detsim writes it.
pub fn damaged(why: impl std::fmt::Display) -> String {
    format!("the bundle is damaged: {why}. Get another copy of it")
}

/// The plain files of a compressed tar archive, by name. Directories are skipped, and any other
/// kind of entry is an error. Of several entries with one name, the last is kept, so that the
/// result matches what `tar -x` shows to a user who inspects the bundle.
fn read_entries(file: File) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut tar = tar::Archive::new(GzDecoder::new(file).take(BYTES_MAX));
    let mut entries = BTreeMap::new();
    let mut total: u64 = 0;
    for entry in tar.entries()? {
        let mut entry = entry?;
        let mut bytes = Vec::new();
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        if entry.header().entry_type().is_file() {
            total = total.saturating_add(entry.size());
            text::require_at_most(total, BYTES_MAX)?;
            bytes.try_reserve_exact(entry.size() as usize).map_err(|_| {
                let why = format!("its entry {name:?} needs {}MB of memory", entry.size() >> 20);
                io::Error::new(io::ErrorKind::FileTooLarge, why)
            })?;
            entry.read_to_end(&mut bytes)?;
            entries.insert(name.trim_start_matches("./").to_owned(), bytes);
        } else if !entry.header().entry_type().is_dir() {
            return Err(io::Error::other(format!("its entry {name:?} is not a plain file")));
        }
    }
    // gzip's checksum is at the end of the stream, and is verified only if that is read.
    io::copy(&mut tar.into_inner(), &mut io::sink())?;
    Ok(entries)
}
