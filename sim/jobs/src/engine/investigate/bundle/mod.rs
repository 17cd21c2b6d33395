//! A bundle carries a run to another machine in one file. It contains the plan, the record, and the
//! checksums of all programs, libraries and files that the run read. On request, it also contains
//! those files.

mod archive;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use detsim::Json;
use detsim::capability::Capability;
use detsim::language::ast::{Origin, Statement};
use detsim::run::Registry;
use detsim_record::{RunRecord, ServerBinary};
use detsim_sandbox::Inputs;

use self::archive::{Archive, FILES, FORMAT, PLAN, RECORD, damaged, sha256};
pub use self::archive::{Carried, Entry, Manifest};
use crate::engine::case::Case;
use crate::engine::files::write;
use crate::engine::library::{Loaded, load};
use crate::engine::paths::shown;
use crate::engine::store::Store;
use crate::engine::worlds::Choice;
use crate::engine::{About, Context, Named, Usage, header, interrupt};

/// The most warnings about local files that differ from the recorded ones. Without a limit, another
/// version of Python would cause hundreds of them.
const DIFFERENCES_SHOWN_MAX: usize = 10;

/// Writes the bundle of a run. This replays the run's plan, to learn which files the run reads.
///
/// # Errors
///
/// If the world is not deterministic, a signal interrupts the replay, the replay has another
/// signature than the run, or a file (such as an imported snapshot) cannot be read or written.
pub fn save(
    file: &Path,
    run: &RunRecord,
    choice: &Choice,
    registry: Registry,
    carried: Carried,
) -> Result<(), Usage> {
    let mut choice = choice.of(&run.scenario).clone();
    choice.require_deterministic("a bundle")?;
    // If the run was checked for determinism, its trace hash covers the servers' memory. The replay
    // must hash the same.
    if run.environment.as_ref().is_some_and(|world| world.hashes_memory) {
        choice = choice.hashing_memory();
    }
    // Other runs may share these inputs, and the bundle must list only what this run reads.
    choice.inputs = Arc::new(choice.inputs.fresh_copy());
    let mut plan = load(&run.scenario, PLAN, &run.plan, registry, &Default::default())?;
    let record = Case { scenario: &plan, seed: run.seed, choice: &choice }.run();
    if interrupt::is_requested() {
        return Err(Usage("no bundle was written, because the command was interrupted".to_owned()));
    }
    if record.signature != run.signature {
        return Err(Usage(
            "no bundle was written, because a replay of the run's plan gave another result"
                .to_owned(),
        ));
    }
    // Opening a snapshot records it among the inputs that the run has used.
    for name in imports(&mut plan) {
        choice.inputs.open(name).ok_or_else(|| {
            Usage(format!(
                "no bundle was written, because the snapshot {name}, which the run imports, \
                 cannot be opened"
            ))
        })?;
    }
    let (manifest, files) = pack_files(&choice, &plan, carried)?;
    let archive = Archive { manifest, plan: run.plan.clone(), record: record.to_json(), files };
    write(file, archive.to_bytes().in_file(file)?)
}

/// Lists the programs and files that a run in `choice` has used. Also returns the contents of
/// those that are `carried`, by checksum.
fn pack_files(
    choice: &Choice,
    plan: &Loaded,
    carried: Carried,
) -> Result<(Manifest, BTreeMap<String, Vec<u8>>), Usage> {
    let mut files = BTreeMap::new();
    let mut pack = |path: &Path, from: Carried| {
        let bytes = std::fs::read(path).in_file(path)?;
        let sum = sha256(&bytes);
        if carried >= from {
            files.insert(sum.clone(), bytes);
        }
        Ok(sum)
    };
    let mut manifest = Manifest {
        format: FORMAT,
        carries_files: carried == Carried::Everything,
        carries_servers: carried == Carried::Servers,
        ..Manifest::default()
    };
    for server in choice.servers() {
        manifest.servers.push(pack(&server.program, Carried::Servers)?);
    }
    if plan.needs().contains(&Capability::Backups)
        && let Some(path) = utility(choice)
    {
        manifest.utility = Some(pack(&path, Carried::Servers)?);
    }
    for (name, mut input) in choice.inputs.used() {
        // Only the files that the run has read have a checksum. It is computed again, so that it
        // matches the bytes in the bundle.
        if input.sha256.is_some() {
            let (path, _) = choice.inputs.open(&name).expect("an input with a checksum has a path");
            input.sha256 = Some(pack(&path, Carried::Everything)?);
        }
        manifest.inputs.push(Entry { name, input });
    }
    Ok((manifest, files))
}

/// A bundle that has been read into memory. No file has been unpacked, and no program started.
pub struct Bundle {
    /// The record of the bundled run.
    pub record: RunRecord,
    archive: Archive,
    plan: Loaded,
    servers: Vec<ServerBinary>,
}

impl Bundle {
    /// The name of the plan in the directory of [`Bundle::unpack`].
    pub const PLAN: &str = PLAN;

    /// Reads and verifies a bundle.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is damaged, or has a format that this build cannot read.
    pub fn read(file: &Path, registry: Registry) -> Result<Bundle, Usage> {
        let archive = Archive::read(file).in_file(file)?;
        let record = RunRecord::from_json(&archive.record)
            .about("this version of detsim cannot read the bundle's record")
            .in_file(file)?;
        let plan = load(
            &shown(file),
            &format!("{}: {PLAN}", shown(file)),
            &archive.plan,
            registry,
            &Default::default(),
        )?;
        // The user agrees to the statements that `programs` lists, so no seed may choose others.
        if plan.template().is_some() {
            return Err(damaged(
                "its plan has random choices, which detsim never writes into a plan",
            ))
            .in_file(file);
        }
        let servers = header::read(&plan.story).in_file(file)?.unwrap_or_default().servers;
        Ok(Bundle { record, archive, plan, servers })
    }

    /// The programs and files that the bundled run has read.
    pub fn manifest(&self) -> &Manifest {
        &self.archive.manifest
    }

    /// Describes each program that [`Bundle::unpack`] or a replay would execute.
    pub fn programs(&self) -> Vec<String> {
        // The list comes from the plan and not from the record, because the plan is what runs.
        let Bundle { plan, servers, archive: Archive { manifest, .. }, .. } = self;
        let source_of =
            |part| if manifest.carried() >= part { "from the bundle" } else { "from this machine" };
        let source = source_of(Carried::Everything);
        let mut programs = Vec::new();
        for binary in servers {
            let mut line =
                format!("{} and its tools, {}", binary.release(), source_of(Carried::Servers));
            if manifest.carried() == Carried::Nothing
                && let Some(path) = &binary.path
            {
                line += &format!(" ({} if that exists)", path.display());
            }
            programs.push(line);
        }
        for statement in plan.script.statements() {
            if matches!(statement, Statement::App { .. }) {
                programs.push(format!("{statement}, {source}"));
            }
        }
        let count = manifest.inputs.iter().filter(|entry| entry.input.sha256.is_some()).count();
        let runs_programs = !servers.is_empty() || plan.needs().contains(&Capability::Apps);
        if runs_programs && count > 0 {
            programs.push(format!("the programs and libraries among {count} files, {source}"));
        }
        programs
    }

    /// Writes the bundle's files into a directory, and returns its run. This executes the server
    /// binaries to identify them, so the user must already have agreed to [`Bundle::programs`].
    ///
    /// # Errors
    ///
    /// If a file cannot be written, the servers cannot be found, the plan does not match the
    /// manifest, or the plan's own world is not deterministic.
    pub fn unpack(&self, directory: &Store, context: &Context) -> Result<Named, Usage> {
        let archive = &self.archive;
        directory.put(RECORD, &archive.record)?;
        directory.put(PLAN, &archive.plan)?;
        let mut loaded = self.plan.clone();
        let mut choice = match archive.manifest.carried() {
            Carried::Nothing => Choice::of_plan(&loaded, context)?,
            _ => with_carried_servers(archive, &self.servers, directory, &loaded, context)?,
        };
        if archive.manifest.carried() == Carried::Everything {
            choice.inputs = Arc::new(carried_inputs(archive, directory)?);
            redirect_imports(&mut loaded, &choice.inputs)?;
        } else {
            compare_local_files(&archive.manifest, &loaded, &mut choice);
        }
        if context.world.is_none() {
            choice.require_deterministic("a bundle")?;
        }
        Ok(Named { loaded, seed: Some(self.record.seed), choice })
    }
}

/// The path of the first server's `etcdutl`.
fn utility(choice: &Choice) -> Option<PathBuf> {
    Some(choice.servers().first()?.utility())
}

/// The paths of the snapshots that a plan imports, which the caller may replace.
fn imports(plan: &mut Loaded) -> impl Iterator<Item = &mut String> {
    plan.script.lines.iter_mut().filter_map(|line| match &mut line.statement {
        Some(Statement::Import { file, .. } | Statement::Preload(Origin::File(file))) => Some(file),
        _ => None,
    })
}

/// Writes the carried file with this checksum to `name` in `directory`, and returns its path.
fn unpack(archive: &Archive, sum: &str, directory: &Store, name: &Path) -> Result<PathBuf, Usage> {
    let path = directory.path().join(name);
    // `Archive::read` has checked that the file is there.
    write(&path, &archive.files[sum])?;
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o700)).in_file(&path)?;
    Ok(path)
}

/// Writes the carried servers into `directory`, and chooses a world with them.
fn with_carried_servers(
    archive: &Archive,
    servers: &[ServerBinary],
    directory: &Store,
    plan: &Loaded,
    context: &Context,
) -> Result<Choice, Usage> {
    let manifest = &archive.manifest;
    if servers.len() != manifest.servers.len() {
        return Err(Usage(damaged(
            "its plan and its manifest list different numbers of server binaries",
        )));
    }
    let mut context = context.clone();
    let server_directory = |index: usize| PathBuf::from(format!("server-{}", index + 1));
    // The carried servers are used unless the options name another server or another world.
    if context.server.is_empty()
        && context.world.as_ref().is_none_or(|world| world == detsim_sandbox::NAME)
    {
        // The name is safe in a path, because a header can name only `etcd` or `detcd`.
        for (index, ServerBinary { name, .. }) in servers.iter().enumerate() {
            let path = unpack(
                archive,
                &manifest.servers[index],
                directory,
                &server_directory(index).join(name),
            )?;
            context.server.push(format!("{name}={}", path.display()));
        }
    }
    let choice = Choice::of_plan(plan, &context)?;
    // A server's tool is looked for in the directory of the server's binary.
    if let Some((path, sum)) = utility(&choice).zip(manifest.utility.as_ref()) {
        let name = server_directory(0).join(path.file_name().unwrap_or_default());
        unpack(archive, sum, directory, &name)?;
    }
    Ok(choice)
}

/// Writes the other carried files into `directory`. A run with the result reads no others.
fn carried_inputs(archive: &Archive, directory: &Store) -> Result<Inputs, Usage> {
    let entries = &archive.manifest.inputs;
    for sum in entries.iter().flat_map(|entry| &entry.input.sha256) {
        unpack(archive, sum, directory, &Path::new(FILES).join(sum))?;
    }
    let inputs = entries.iter().map(|entry| (entry.name.clone(), entry.input.clone())).collect();
    Ok(Inputs::only(inputs, directory.path().join(FILES)))
}

/// Replaces the path of each snapshot that `plan` imports by the path of its unpacked copy.
fn redirect_imports(plan: &mut Loaded, carried: &Inputs) -> Result<(), Usage> {
    for name in imports(plan) {
        let (path, _) = carried.open(name).ok_or_else(|| {
            Usage(format!(
                "the bundle does not contain the snapshot {name}, which its plan imports"
            ))
        })?;
        *name = shown(&path);
    }
    Ok(())
}

/// Warns about this machine's files that differ from those of the recorded run.
fn compare_local_files(manifest: &Manifest, plan: &Loaded, choice: &mut Choice) {
    let mut differences = Vec::new();
    for Entry { name, input } in &manifest.inputs {
        if let Some(recorded) = &input.sha256 {
            let path = choice.inputs.open(name).map(|(path, _)| path);
            differences.extend(file_difference(name, path, recorded));
        }
    }
    if let Some(recorded) = &manifest.utility {
        differences.extend(file_difference("the server's tool", utility(choice), recorded));
    }
    for difference in differences.iter().take(DIFFERENCES_SHOWN_MAX) {
        choice.warn_of_difference(plan, difference);
    }
    choice.difference = choice.difference.take().or(differences.into_iter().next());
}

/// Says how the file at `path` differs from the one with the `recorded` checksum, if it does.
fn file_difference(name: &str, path: Option<PathBuf>, recorded: &str) -> Option<String> {
    match path.map(std::fs::read) {
        Some(Ok(bytes)) if sha256(&bytes) == recorded => None,
        Some(Ok(_)) => Some(format!("{name} has another SHA-256")),
        // A file that cannot be read is missing for the run too.
        _ => Some(format!("{name} is missing")),
    }
}
