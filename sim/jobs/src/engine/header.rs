//! Reads and writes the header comments of a plan, which is a script that replays one run.
//!
//! The header names the world and the server binaries, except in the default `loop` world. For a
//! run with sandboxed applications, it also has a checksum of the files that they read. A shrunk
//! scenario also lists the functions that are suspected in that build of the server. The last line names the build of detsim. Another comment marks the end of the file, so that a truncated
//! plan is not mistaken for a shorter one.
//!
//! ```text
//! # World: sandbox cpu=fixed-1
//! # Server: etcd 3.5.0 sha256=9f86d081884c7d65 origin=official path=/opt/etcd 3.5/etcd
//! # Files read: 12 sha256=9f86d081884c7d65
//! # Suspect: lease.(*lessor).Grant go.etcd.io/etcd/server/v3/lease/lessor.go:280,283 diverges
//! # Recorded by detsim 0.3.0 format=3 simulation=3 commit=0123456789ab
//! ```

use detsim::language::Script;
use detsim_outcomes::formats::{END, INHERITED, RECORDER, build_in, caveat_comment};
use detsim_record::{Environment, RunRecord, ServerBinary, Suspect};
use serde_json::json;

const WORLD: &str = "World: ";
const SERVER: &str = "Server: ";
const FILES: &str = "Files read: ";
const SUSPECT: &str = "Suspect: ";

/// Whether a comment is one of the header lines that this module writes.
pub(crate) fn is_header_line(comment: &str) -> bool {
    [WORLD, SERVER, FILES, INHERITED].iter().any(|prefix| comment.starts_with(prefix))
        || parse_suspect(comment).is_some()
        || build_in(comment).is_some()
}

/// Returns a script's text with the header lines for `environment` at the end of its first comment
/// block. Any older header lines are removed, and so is the end marker.
pub fn write(script: &str, environment: Option<&Environment>) -> String {
    with_comments(script, environment.into_iter().flat_map(header_lines))
}

/// The count and checksum of the files that a run read, as in `Evidence::files`. `story` is the
/// first comment block of the run's plan.
pub(crate) fn files(story: &[String]) -> Option<&str> {
    story.iter().find_map(|line| line.strip_prefix(FILES))
}

/// The suspects that a script's first comment block lists, if they are about these servers.
pub(crate) fn suspects(story: &[String], now: Option<&Environment>) -> Vec<Suspect> {
    let digests = |environment: &Environment| {
        Vec::from_iter(environment.servers.iter().map(|server| server.sha256.clone()))
    };
    let then = read(story).ok().flatten();
    let is_same_build = then.as_ref().map(digests) == now.map(digests);
    story.iter().filter(|_| is_same_build).filter_map(|line| parse_suspect(line)).collect()
}

fn suspect_line(Suspect { function, file, lines, signs }: &Suspect) -> String {
    let lines = Vec::from_iter(lines.iter().map(u32::to_string)).join(",");
    let names = signs.iter().filter_map(|sign| Some(format!(" {}", json!(sign).as_str()?)));
    format!("{SUSPECT}{function} {file}:{lines}{}", String::from_iter(names))
}

fn parse_suspect(comment: &str) -> Option<Suspect> {
    let mut words = comment.strip_prefix(SUSPECT)?.split(' ');
    let function = words.next()?.to_owned();
    let (file, lines) = words.next()?.rsplit_once(':')?;
    let lines = lines.split(',').map(|line| line.parse().ok()).collect::<Option<_>>()?;
    let signs =
        words.map(|sign| serde_json::from_value(json!(sign)).ok()).collect::<Option<_>>()?;
    Some(Suspect { function, file: file.to_owned(), lines, signs })
}

/// Like [`write()`], for a script that repeats exactly this run. It also adds the files that were
/// read, the build of detsim, and the end marker.
pub fn of_run(script: &str, run: &RunRecord) -> String {
    let files = run.evidence.files.iter().map(|files| format!("{FILES}{files}"));
    let recorder = run.recorded_by.iter().map(|build| format!("{RECORDER}{build}"));
    let caveat = run.policy.caveat.iter().map(caveat_comment);
    let suspects = run.evidence.suspects.iter().map(suspect_line);
    let header = run.environment.iter().flat_map(header_lines).chain(files).chain(suspects);
    let header = header.chain(caveat).chain(recorder);
    let mut text = with_comments(script, header);
    if run.recorded_by.is_some() {
        text += &format!("{END}\n");
    }
    text
}

/// Removes a script's header lines and its end marker, and adds `comments` after its opening
/// comment lines.
fn with_comments(script: &str, comments: impl Iterator<Item = String>) -> String {
    // An old header line may follow a blank line, because `Script::story` reads all comments before
    // the first statement. A later line of that form has no effect, and is removed too.
    let is_kept = |line: &&str| {
        let comment = line.trim().strip_prefix('#');
        line.trim() != END && !comment.map(str::trim).is_some_and(is_header_line)
    };
    let mut lines = script.split_inclusive('\n').filter(is_kept).peekable();
    let mut text: String =
        std::iter::from_fn(|| lines.next_if(|line| line.starts_with('#'))).collect();
    text.extend(comments.map(|comment| format!("# {comment}\n")));
    text.extend(lines);
    text
}

/// The header lines for a world and its servers, without the `#`.
fn header_lines(environment: &Environment) -> Vec<String> {
    let mut world = format!("{WORLD}{}", environment.world);
    world.extend(environment.cpu.iter().map(|cpu| format!(" cpu={cpu}")));
    if environment.has_tls {
        world += " tls";
    }
    if environment.hashes_memory {
        world += " hash-memory";
    }
    let servers = environment.servers.iter().map(|server| {
        let mut line = format!("{SERVER}{}", server.release());
        line.extend(server.sha256.iter().map(|sha256| format!(" sha256={sha256}")));
        line.extend(server.origin.iter().map(|origin| format!(" origin={origin}")));
        // A path that does not fit on one line of text is left out. A replay then finds the server
        // by its release.
        if let Some(path) = server.path.as_ref().and_then(|path| path.to_str())
            && !path.contains('\n')
        {
            line += &format!(" path={path}");
        }
        line
    });
    std::iter::once(world).chain(servers).collect()
}

/// Parses the world and the servers from the lines of a script's first comment block. `None` if
/// they name no world. If several lines name a world, only the first is read.
///
/// # Errors
///
/// If a header line is malformed, or names a server although no line names a world. The message
/// quotes the line, and says what was expected.
pub fn read(story: &[String]) -> Result<Option<Environment>, String> {
    let after = |mark: &'static str| story.iter().filter_map(move |line| line.strip_prefix(mark));
    let Some(given) = after(WORLD).next() else {
        return match after(SERVER).find(|given| parse_server(given).is_some()) {
            Some(given) => Err(format!("`# {SERVER}{given}` needs a line like `# {WORLD}sandbox`")),
            None => Ok(None),
        };
    };
    let mut environment = parse_world(given).ok_or_else(|| {
        format!("expected `# {WORLD}NAME [cpu=SET] [tls] [hash-memory]`, found `# {WORLD}{given}`")
    })?;
    for given in after(SERVER) {
        environment.servers.push(parse_server(given).ok_or_else(|| {
            let form = "etcd|detcd VERSION [sha256=HEX] [origin=BUILD] [path=PATH]";
            format!("expected `# {SERVER}{form}`, found `# {SERVER}{given}`")
        })?);
    }
    Ok(Some(environment))
}

/// Finds a comment that seems to name a world or a server, but has no effect because it is misspelt
/// or misplaced. Returns a message that begins with the line number.
pub(crate) fn find_misplaced(script: &Script) -> Option<String> {
    let story = script.story();
    for line in &script.lines {
        let Some(comment) = line.comment.as_deref().map(str::trim) else { continue };
        let has_effect = is_header_line(comment) && story.contains(&comment);
        if resembles_header_line(comment) && !has_effect {
            return Some(format!(
                "{}: `# {comment}` has no effect; write lines like `# {WORLD}sandbox` and \
                 `# {SERVER}etcd 3.7` in the file's first comment block",
                line.number
            ));
        }
    }
    None
}

/// Whether a comment names a world or a server, whatever its case and spacing. A server may also be
/// written as for `--server`.
fn resembles_header_line(comment: &str) -> bool {
    let Some((mark, given)) = comment.split_once(':') else { return false };
    match mark.trim().to_lowercase().as_str() {
        "world" => parse_world(given).is_some(),
        "server" => parse_server(&given.replacen("etcd=", "etcd ", 1)).is_some(),
        _ => false,
    }
}

/// Parses the text after `World:`. `None` if it is malformed.
fn parse_world(given: &str) -> Option<Environment> {
    let mut words = given.split_whitespace();
    let mut environment = Environment { world: words.next()?.to_owned(), ..Environment::default() };
    for word in words {
        match word {
            "tls" => environment.has_tls = true,
            "hash-memory" => environment.hashes_memory = true,
            _ => environment.cpu = Some(word.strip_prefix("cpu=")?.to_owned()),
        }
    }
    Some(environment)
}

/// Parses the text after `Server:`. `None` if it is malformed.
fn parse_server(given: &str) -> Option<ServerBinary> {
    // The path comes last, since it may hold spaces.
    let (given, path) = match given.split_once(" path=") {
        Some((given, path)) => (given, Some(path.into())),
        None => (given, None),
    };
    let words: Vec<&str> = given.split_whitespace().collect();
    let [name @ ("etcd" | "detcd"), version, ref rest @ ..] = words[..] else { return None };
    let is_version =
        version.starts_with(|first: char| first.is_ascii_digit()) && !version.contains('/');
    let mut binary = ServerBinary {
        name: name.to_owned(),
        version: version.to_owned(),
        sha256: None,
        origin: None,
        path,
    };
    for word in rest {
        match word.split_once('=')? {
            ("sha256", value) => binary.sha256 = Some(value.to_owned()),
            ("origin", value) => binary.origin = Some(value.to_owned()),
            _ => return None,
        }
    }
    is_version.then_some(binary)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAN: &str = "# A story.\n# World: sandbox cpu=fixed-1 hash-memory\n\
                        # Server: etcd 3.5.0 sha256=aa origin=official path=/a b/etcd\n\
                        # Server: detcd 0.1.0\n\n\
                        seed 1\n";

    fn read_text(text: &str) -> Result<Option<Environment>, String> {
        let story = text.lines().filter_map(|line| line.strip_prefix("# "));
        read(&story.map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn a_plan_names_only_the_environment_of_its_own_run() {
        let environment = read_text(PLAN).unwrap().unwrap();
        assert_eq!(
            environment.arguments().join(" "),
            "--world sandbox --server etcd=3.5.0-official --server detcd=0.1.0 --hash-memory"
        );
        assert_eq!(write(PLAN, Some(&environment)), PLAN);
        let plain = write(PLAN, None);
        assert_eq!((&*plain, read_text(&plain)), ("# A story.\n\nseed 1\n", Ok(None)));
        assert_eq!(write(&plain, Some(&environment)), PLAN);
    }

    #[test]
    fn an_old_header_is_removed_even_after_a_blank_line() {
        let script = "# A story.\n\n# World: sandbox\n# Server: etcd 3.6\nseed 1\n";
        assert_eq!(write(script, None), "# A story.\n\nseed 1\n");
    }

    #[test]
    fn a_comment_that_cannot_be_read_is_quoted() {
        for (right, wrong) in [("cpu=", "gpu="), ("sha256=", "md5="), ("0.1.0", "./program")] {
            let refusal = read_text(&PLAN.replace(right, wrong)).unwrap_err();
            assert!(refusal.starts_with("expected `# ") && refusal.contains(wrong), "{refusal}");
        }
    }
}
