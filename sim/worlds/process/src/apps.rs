//! Runs users' applications as real processes. Their calls to etcd are recorded at the TCP relays,
//! and their output is read from files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek};
use std::sync::mpsc::{Receiver, SyncSender};

use detsim_client::app::{self, Output, Stream};
use detsim_client::tap::Taps;
use detsim_record::{MemberIndex, Time};
use detsim_world::{AppEvent, Program, World, WorldError, WorldEvent};

use crate::relay::Overheard;
use crate::{CERTIFICATES, NAME, ProcessWorld, io_error};

/// How much of a file is read at a time.
const READ_BYTES_MAX: u64 = 16 << 20;

/// An application's output.
#[derive(Debug, Default)]
pub struct App {
    pub output: Output,
    /// The output files of the running process, each positioned at its first unread byte.
    files: Vec<(Stream, File)>,
    /// The time of the last read. Unread output was written after it.
    read_at: Time,
}

/// The recorded connections to the members' client ports. They come from applications and from
/// programs outside the run.
#[derive(Debug)]
pub struct Connections {
    overheard: Receiver<Overheard>,
    taps: Taps<u64>,
    /// The host that has dialed each connection.
    dialers: BTreeMap<u64, Option<MemberIndex>>,
    /// Each sender blocks a request in a relay until it is dropped, so that the call is recorded
    /// first.
    pub holds: Vec<SyncSender<()>>,
}

impl Connections {
    pub fn new(overheard: Receiver<Overheard>) -> Connections {
        Connections {
            overheard,
            taps: Taps::default(),
            dialers: BTreeMap::new(),
            holds: Vec::new(),
        }
    }

    /// Decodes the traffic that the relays have seen since the last call.
    pub fn take_events(&mut self) -> Vec<WorldEvent> {
        let mut decoded = Vec::new();
        for overheard in self.overheard.try_iter() {
            let (host, events) = match overheard {
                Overheard::Opened { number, host, member } => {
                    self.dialers.insert(number, host);
                    self.taps.open(number, member);
                    continue;
                }
                Overheard::Sent(number, bytes, hold) => {
                    self.holds.push(hold);
                    (self.dialers[&number], self.taps.sent(&number, &bytes))
                }
                Overheard::Received(number, bytes) => {
                    (self.dialers[&number], self.taps.received(&number, &bytes))
                }
                Overheard::Closed(number) => {
                    (self.dialers.remove(&number).flatten(), self.taps.close(&number))
                }
            };
            decoded.extend(events.into_iter().map(|event| WorldEvent::App { host, event }));
        }
        decoded
    }
}

impl ProcessWorld {
    /// Starts an application's process, and opens the files from which its output is read.
    pub(crate) fn start_app(
        &mut self,
        host: MemberIndex,
        program: &Program,
    ) -> Result<(), WorldError> {
        // Only Kubernetes' programs have generated files, which need a simulated disk.
        if !program.texts.is_empty() {
            let what = "run Kubernetes".to_owned();
            return Err(WorldError::Unsupported { world: NAME, what });
        }
        let path = app::locate(program)?;
        let now = self.now();
        let certificates = self.directory.join(CERTIFICATES);
        let mut program = program.with_certificates(&certificates.display().to_string());
        let member = &mut self.members[host];
        let claims_path = member.host.data("claims.jsonl");
        std::fs::create_dir_all(member.host.data("")).map_err(io_error(&claims_path))?;
        // Empty the file of the previous process, and then open it for reading.
        let claims = File::create(&claims_path)
            .and_then(|_| File::open(&claims_path))
            .map_err(io_error(&claims_path))?;
        // Keep requests to the members away from an HTTP proxy that this machine may configure.
        let no_proxy = std::env::var("no_proxy").unwrap_or_default() + ",127.0.0.1";
        let variables =
            [(app::SDK_OUTPUT, claims_path.display().to_string()), ("no_proxy", no_proxy)];
        program.environment.extend(variables.map(|(name, value)| (name.to_owned(), value)));
        let printed = member.host.start_app(&path, &program)?;
        let app = member.app.as_mut().expect("it is an application's host");
        app.files = vec![(Stream::Out, printed), (Stream::Sdk, claims)];
        app.read_at = now;
        app.output.begin_process();
        if let Some(relays) = &self.relays {
            relays.set_app_group(host, member.host.pid().expect("it has just started"));
        }
        Ok(())
    }

    /// Queues the events in what a host's application has written since the last call, and the end
    /// of its output if it no longer runs. Does nothing for a member's host.
    pub(crate) fn read_output(&mut self, host: MemberIndex) {
        let read_began = self.now();
        let member = &mut self.members[host];
        let Some(App { output, files, read_at }) = &mut member.app else { return };
        let mut events: Vec<AppEvent> = Vec::new();
        let earliest = std::mem::replace(read_at, read_began);
        let when = || app::When { earliest, now: Time::ZERO.after(self.began.elapsed()) };
        for (stream, file) in files.iter_mut() {
            // The file's current end limits the number of reads, or a process that keeps writing
            // would keep this loop going.
            let end = file.metadata().expect("an open file has a length").len();
            let unread = end.saturating_sub(file.stream_position().expect("a file is seekable"));
            for _ in 0..unread.div_ceil(READ_BYTES_MAX) {
                let mut bytes = Vec::new();
                // After an error, `bytes` has the part that was read, and the next call reads the
                // rest.
                let _ = file.take(READ_BYTES_MAX).read_to_end(&mut bytes);
                events.extend(output.write(*stream, &bytes, when()));
            }
        }
        if !member.host.is_running() && !files.is_empty() {
            // The files are dropped, so that the end of the process is reported only once.
            files.clear();
            let has_succeeded = member.host.exit().is_some_and(|exit| exit.code == 0);
            events.extend(output.end_process(when(), has_succeeded));
        }
        let of_host = |event| WorldEvent::App { host: Some(host), event };
        self.waiting.extend(events.into_iter().map(of_host));
    }
}
