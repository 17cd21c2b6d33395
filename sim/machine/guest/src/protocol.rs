//! The protocol between the simulator (the world) and the guest kernel in a sandboxed process.
//!
//! They take turns. The world sends a batch of [`Event`]s that ends with `Run`. The guest runs its
//! threads for at most [`QUANTUM_NS`] of virtual time, and answers with a batch of [`Call`]s, each
//! with its time, that ends with `Yield`, `Exit`, `Unsupported` or `Spins`. A batch is its length
//! in four bytes, and then its messages. Times are nanoseconds of virtual time unless said
//! otherwise.
//!
//! Long because both sides compile this one file, so that they cannot disagree about a message.

use alloc::string::String;
use alloc::vec::Vec;

use crate::abi::{S_IFDIR, S_IFMT, X_OK};

/// How far a guest may run ahead of its world. Events that come meanwhile wait, as they do for a
/// coalesced interrupt. Longer turns are cheaper, and blur the order of events.
pub const QUANTUM_NS: u64 = 250_000;

/// Where a position-independent program is loaded.
pub const LOAD_BIAS: u64 = 0x1000_0000;

/// Where its dynamic linker is loaded.
pub const INTERPRETER_BIAS: u64 = 0x3f00_0000;

/// The encodings of the instructions that a program must not execute on the real machine:
/// `SYSCALL`, `CPUID`, `RDTSC` and `RDTSCP`. Each has its bit in a set such as `Program::patched`.
pub const INTERCEPTED: [(u32, &[u8]); 4] = [
    (SYSCALL, &[0x0f, 0x05]),
    (CPUID, &[0x0f, 0xa2]),
    (RDTSC, &[0x0f, 0x31]),
    (RDTSC, &[0x0f, 0x01, 0xf9]),
];
/// The instruction that seccomp traps.
pub const SYSCALL: u32 = 1;
/// The instruction that CPUID faulting traps.
pub const CPUID: u32 = 2;
/// The instructions that `PR_SET_TSC` traps.
pub const RDTSC: u32 = 4;

/// The most bytes of a mapped file in one reply. Both sides copy a reply several times.
pub const LOADED_MAX: u64 = 64 << 20;

/// Where the world answers DNS queries, on each host: 127.0.0.53.
pub const NAME_SERVER: Address = Address { ip: 0x7f00_0035, port: 53 };

/// The streams of `Call::Print`: standard output, standard error, and `/dev/claims`, to which an
/// application's assertion SDK writes.
pub const STDOUT: u32 = 1;
pub const STDERR: u32 = 2;
pub const CLAIMS: u32 = 3;

/// A time that never comes.
pub const NEVER: u64 = u64::MAX;

/// As the offset of a write: wherever the file ends when the disk takes it.
pub const AT_END: u64 = u64::MAX;

/// As an error number: symbolic links have led to `Reply::path`, which is in `/dev` or `/proc`.
/// The guest kernel serves those itself. Only `Open` and `Stat` get this reply.
pub const ELSEWHERE: i32 = 1000;

/// A value in a message.
pub trait Field: Sized {
    /// Appends the value.
    fn put(&self, to: &mut Vec<u8>);
    /// Takes a value from the front. Returns `None` if the bytes end early or encode no such value,
    /// and may have consumed some of them then.
    fn take(from: &mut &[u8]) -> Option<Self>;
}

macro_rules! integers {
    ($($type:ty)*) => {$(
        impl Field for $type {
            fn put(&self, to: &mut Vec<u8>) {
                to.extend_from_slice(&self.to_le_bytes());
            }
            fn take(from: &mut &[u8]) -> Option<Self> {
                let bytes;
                (bytes, *from) = from.split_first_chunk()?;
                Some(Self::from_le_bytes(*bytes))
            }
        }
    )*};
}
integers!(u16 u32 u64 i32 i64);

macro_rules! lists {
    ($($type:ty)*) => {$(
        impl Field for Vec<$type> {
            fn put(&self, to: &mut Vec<u8>) {
                (self.len() as u32).put(to);
                for item in self {
                    item.put(to);
                }
            }
            fn take(from: &mut &[u8]) -> Option<Self> {
                (0..u32::take(from)?).map(|_| Field::take(from)).collect()
            }
        }
    )*};
}
lists!(u64 String Entry);

impl<T: Field> Field for Option<T> {
    fn put(&self, to: &mut Vec<u8>) {
        self.is_some().put(to);
        if let Some(value) = self {
            value.put(to);
        }
    }
    fn take(from: &mut &[u8]) -> Option<Option<T>> {
        if bool::take(from)? { T::take(from).map(Some) } else { Some(None) }
    }
}

impl Field for bool {
    fn put(&self, to: &mut Vec<u8>) {
        to.push(u8::from(*self));
    }
    fn take(from: &mut &[u8]) -> Option<bool> {
        Some(*from.split_off_first()? != 0)
    }
}

fn put_bytes(bytes: &[u8], to: &mut Vec<u8>) {
    (bytes.len() as u32).put(to);
    to.extend_from_slice(bytes);
}

impl Field for Vec<u8> {
    fn put(&self, to: &mut Vec<u8>) {
        put_bytes(self, to);
    }
    fn take(from: &mut &[u8]) -> Option<Vec<u8>> {
        let length = u32::take(from)? as usize;
        Some(from.split_off(..length)?.to_vec())
    }
}

impl Field for String {
    fn put(&self, to: &mut Vec<u8>) {
        put_bytes(self.as_bytes(), to);
    }
    fn take(from: &mut &[u8]) -> Option<String> {
        String::from_utf8(Field::take(from)?).ok()
    }
}

/// Declares structs, or enums of struct variants, that are fields themselves.
macro_rules! messages {
    ($($(#[$meta:meta])* pub struct $name:ident {
        $($(#[$about:meta])* pub $field:ident: $type:ty,)*
    })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
        pub struct $name { $($(#[$about])* pub $field: $type,)* }

        impl Field for $name {
            fn put(&self, to: &mut Vec<u8>) {
                $(self.$field.put(to);)*
            }
            fn take(from: &mut &[u8]) -> Option<$name> {
                Some($name { $($field: Field::take(from)?,)* })
            }
        }
    )*};
    ($($(#[$meta:meta])* pub enum $name:ident {
        $($(#[$about:meta])* $variant:ident { $($field:ident: $type:ty),* } = $tag:literal,)*
    })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs)]
        pub enum $name { $($(#[$about])* $variant { $($field: $type),* },)* }

        impl Field for $name {
            fn put(&self, to: &mut Vec<u8>) {
                match self {
                    $($name::$variant { $($field),* } => {
                        to.push($tag);
                        $($field.put(to);)*
                    })*
                }
            }
            fn take(from: &mut &[u8]) -> Option<$name> {
                Some(match from.split_off_first()? {
                    $($tag => $name::$variant { $($field: Field::take(from)?),* },)*
                    _ => return None,
                })
            }
        }
    )*};
}

messages! {
    /// An IPv4 address and a port.
    #[derive(Copy)]
    pub struct Address {
        /// As `Ipv4Addr::to_bits` gives it.
        pub ip: u32,
        /// The port.
        pub port: u16,
    }

    /// An ELF file that is ready to be loaded.
    pub struct Executable {
        /// The path as the guest sees it, without symbolic links.
        pub path: String,
        /// The path on the real machine. Empty if the file is on the simulated disk.
        pub real_path: String,
        /// The file's contents, if it has no real path.
        pub content: Vec<u8>,
        /// The real path of its dynamic linker, if it has one.
        pub linker: String,
        /// The arguments that replace `argv[0]`, if any: for a script, its interpreter and its
        /// path.
        pub prefix: Vec<String>,
        /// The addresses of the instructions to patch, in the file and its dynamic linker.
        pub sites: Vec<u64>,
        /// Whether the program is written in Go.
        pub is_go: bool,
        /// The addresses of Go functions at which threads may be switched.
        pub hooks: Vec<u64>,
    }

    /// The first process of a guest, and its host.
    pub struct Program {
        /// The program to execute.
        pub executable: Executable,
        /// Whether the guest is a server. Its host then has only IPv4 and no `/proc`, and all its
        /// connections go through the world.
        pub is_server: bool,
        /// Whether the process shares its host with a server.
        pub is_sidecar: bool,
        /// The ID of its user and its group.
        pub user: u32,
        /// The working directory.
        pub directory: String,
        /// The arguments, as in `argv`.
        pub arguments: Vec<String>,
        /// The environment variables, as `NAME=value`.
        pub environment: Vec<String>,
        /// The name of its host, of at most 64 bytes.
        pub hostname: String,
        /// The address of its host.
        pub ip: u32,
        /// How many processors it sees unless computing takes time; 1 to 64.
        pub cpus: u32,
        /// Whether every system call traps, even after its first use. That must not change the run.
        pub always_traps: bool,
        /// The instructions that are patched, so that the host need not trap them. That must not
        /// change the run.
        pub patched: u32,
    }

    /// A host's clocks during a turn.
    #[derive(Copy)]
    pub struct Clocks {
        /// When the turn begins.
        pub now: u64,
        /// `CLOCK_MONOTONIC` at that time.
        pub monotonic: u64,
        /// How far it advances in a quantum.
        pub monotonic_span: u64,
        /// `CLOCK_REALTIME` at that time.
        pub wall: i64,
        /// How far it advances in a quantum.
        pub wall_span: u64,
    }

    /// Where threads are delayed, and for how long. The default delays none.
    pub struct Stalls {
        /// One in this many call sites of system calls and clock reads is chosen; none if 0.
        pub sites_one_in: u32,
        /// Seeds the hash of a site's stack, and so determines which sites are chosen.
        pub salt: u64,
        /// The entries of these Go functions are chosen too, by their addresses in memory.
        pub functions: Vec<u64>,
        /// The instructions at these ascending addresses are chosen too. After a stall, an
        /// instruction causes no other for a while, so that hot code cannot halt the server.
        pub instructions: Vec<u64>,
        /// A thread stalls at one in this many visits to a chosen place.
        pub one_in: u32,
        /// The length of a stall is drawn uniformly below this bound.
        pub longest: u64,
        /// A draw below this length is raised to it.
        pub shortest: u64,
    }

    /// How much virtual time computing takes.
    pub struct Processor {
        /// How many threads compute at once, and how many processors the program sees; 1 to 64.
        pub cores: u32,
        /// The entries of these Go functions are counted, by their addresses in memory.
        pub functions: Vec<u64>,
        /// The cost of a thousand such entries.
        pub per_thousand_calls: u64,
        /// The cost of a system call.
        pub per_system_call: u64,
        /// The cost of reading or writing 1,024 bytes with a system call.
        pub per_kilobyte: u64,
    }

    /// The result of `stat` for a file.
    #[derive(Copy)]
    pub struct Status {
        /// The number of its inode.
        pub inode: u64,
        /// The file's type and permissions, as in `st_mode`.
        pub mode: u64,
        /// How many names it has.
        pub links: u32,
        /// The owner's user ID.
        pub owner: u32,
        /// The group ID.
        pub group: u32,
        /// The length in bytes.
        pub length: u64,
        /// The access time, in nanoseconds since 1970.
        pub accessed: i64,
        /// The modification time.
        pub modified: i64,
        /// Whether the file is outside the simulated disk, and so cannot be changed.
        pub is_read_only: bool,
    }

    /// New values for some fields of a `Status`.
    #[derive(Copy)]
    pub struct Change {
        pub permissions: Option<u64>,
        pub owner: Option<u32>,
        pub group: Option<u32>,
        pub accessed: Option<i64>,
        pub modified: Option<i64>,
    }

    /// An entry of a directory.
    pub struct Entry {
        pub name: String,
        pub inode: u64,
        pub mode: u64,
    }

    /// The answer to a call for which a thread waits.
    pub struct Reply {
        /// Linux's error number, or 0.
        pub errno: i32,
        /// For `Open`: the file's handle, or 0 if the world holds nothing open.
        pub handle: u32,
        /// For `Open`, `Stat`, `StatOpen`, `Make` and `Truncate`: the file's status.
        pub status: Option<Status>,
        /// For `Open`, `Stat`, `Remove` and `Rename`: the path, without symbolic links.
        pub path: String,
        /// For `Stat`: the target of a symbolic link. For `Rename`: the new path. For `Open`: the
        /// path on the real machine, if the guest is to read the file there.
        pub target: String,
        /// For `Write`: the offset after the written bytes.
        pub end: u64,
        /// For `Write`: how many bytes were written. A full disk may take only the first ones.
        pub count: u64,
        /// For `Read`, `Load` and `LoadFrom`: the file's bytes.
        pub bytes: Vec<u8>,
        /// For `Load` and `Open`: the offsets of the instructions to patch in mapped code.
        pub sites: Vec<u64>,
        /// For `List`: the directory's entries.
        pub entries: Vec<Entry>,
        /// For `Execute`: the program to load.
        pub executable: Option<Executable>,
    }
}

impl Status {
    /// The file's type, such as `S_IFDIR`.
    pub const fn kind(&self) -> u64 {
        self.mode & S_IFMT
    }

    /// Whether a user has all of the permissions `R_OK`, `W_OK` and `X_OK` that are `wanted`.
    /// Groups are not modelled: a user other than the owner gets the permissions of others.
    pub const fn permits(&self, user: u32, wanted: u64) -> bool {
        match user {
            0 => wanted & X_OK == 0 || self.mode & 0o111 != 0 || self.kind() == S_IFDIR,
            _ if user == self.owner => self.mode >> 6 & wanted == wanted,
            _ => self.mode & wanted == wanted,
        }
    }
}

messages! {
    /// A message from a world to a guest.
    pub enum Event {
        /// Seeds the scheduler, the stalls and the entropy. It is sent first, and may be repeated.
        Seed { seed: u64 } = 0,
        /// Loads the program. It comes second.
        Boot { program: Program } = 1,
        /// Begins a turn.
        Run { clocks: Clocks } = 2,
        /// A listener has a new connection, which the world has given an odd number.
        Accepted { listener: u32, socket: u32, from: u32 } = 3,
        /// A connection is established, or its window has opened.
        Writable { socket: u32 } = 4,
        /// A connection's window is full.
        Full { socket: u32 } = 5,
        /// Bytes have arrived.
        Received { socket: u32, bytes: Vec<u8> } = 6,
        /// A connection has ended. `errno` is the reason, or 0 if the peer has finished sending.
        Closed { socket: u32, errno: i32 } = 7,
        /// Wakes a thread that has asked something.
        Answer { thread: u32, reply: Reply } = 8,
        /// Sends all processes a signal.
        Signal { number: u32 } = 9,
        /// Replaces the stalls.
        Stall { stalls: Stalls } = 10,
        /// Asks at once, outside of any turn, for a `Yield` whose hash is that of the program's
        /// writable memory. It removes all breakpoints.
        HashMemory {} = 11,
        /// Asks at once, outside of any turn, for a copy of the process. The copy is a child of the
        /// world, and takes its batches from and answers to the pipes at these paths.
        Fork { input: String, output: String } = 12,
        /// Makes computing take time. If it is sent, it is the third event.
        Compute { processor: Processor } = 13,
        /// A UDP datagram has arrived.
        Datagram { from: Address, to: Address, bytes: Vec<u8> } = 14,
        /// Asks at once, outside of any turn, for a `WriteBack` of each page that has changed.
        Collect {} = 15,
        /// Asks for a `Covered` when each of these instructions first runs. Their addresses ascend.
        /// If it comes at all, it comes before any `Stall`.
        Cover { addresses: Vec<u64> } = 16,
        /// Sets a variable of 64 bits, before the program runs.
        Store { address: u64, value: u64 } = 17,
    }

    /// A message from a guest to its world.
    pub enum Call {
        /// Writes to `STDOUT`, `STDERR` or `CLAIMS`.
        Print { stream: u32, bytes: Vec<u8> } = 0,
        /// Accepts connections or datagrams at an address.
        Listen { socket: u32, address: Address, is_udp: bool } = 1,
        /// Dials an address. Guests give their sockets even numbers.
        Connect { socket: u32, address: Address } = 2,
        /// Sends bytes.
        Send { socket: u32, bytes: Vec<u8> } = 3,
        /// The program has read this many bytes.
        Consume { socket: u32, count: u64 } = 4,
        /// Ends a connection's sending half.
        Shutdown { socket: u32 } = 5,
        /// Closes a connection or a listener.
        Close { socket: u32 } = 6,
        /// An operation on the disk. The thread waits for an answer.
        File { thread: u32, operation: FileOperation } = 7,
        /// Closes a file.
        Release { handle: u32 } = 8,
        /// A thread is delayed. `stack` has its code addresses, the innermost first.
        Stalled { thread: u32, span: u64, stack: Vec<u64> } = 9,
        /// Ends a turn. A thread can run at `ready`, or when `CLOCK_MONOTONIC` reads `deadline`.
        /// `hash` covers the results and times of the system calls so far, and `computed` is the
        /// CPU time so far.
        Yield { ready: u64, deadline: u64, hash: u64, computed: u64 } = 10,
        /// The program has ended. `code` is its exit code if `signal` is 0.
        Exit { code: i32, signal: u32 } = 11,
        /// The program cannot go on here. `what` completes the sentence "The sandbox cannot ...".
        Unsupported { what: String, stack: Vec<u64> } = 12,
        /// Answers `Fork` with the copy's process ID, or with 0 if there is no copy.
        Forked { process: u32 } = 13,
        /// Asks whether a TCP address is free. The thread waits for an answer.
        Bind { thread: u32, address: Address } = 14,
        /// Sends a UDP datagram.
        Datagram { from: Address, to: Address, bytes: Vec<u8> } = 15,
        /// Replaces a connection's `TCP_KEEPIDLE` and `TCP_KEEPINTVL` in seconds, `TCP_KEEPCNT`,
        /// and `TCP_USER_TIMEOUT` in milliseconds. An `idle` or a `user` of 0 turns that off.
        Timeouts { socket: u32, idle: u32, interval: u32, count: u32, user: u32 } = 16,
        /// The program has stored these bytes through a shared mapping. The first call for a file
        /// has none, and announces the mapping.
        WriteBack { inode: u64, offset: u64, bytes: Vec<u8> } = 17,
        /// A call has failed that would have succeeded on Linux. `what` is as in `Unsupported`.
        Refused { what: String } = 18,
        /// Comes alone, in the middle of a turn. The answer is a batch with one list of numbers.
        Aside { request: Aside } = 19,
        /// A server has locked a file exclusively. The world regards the file as locked until the
        /// server closes it.
        Locked { handle: u32 } = 20,
        /// An instruction of `Cover` has run. This call is not part of the run's trace.
        Covered { address: u64 } = 21,
        /// A thread of a sidecar has created a thread or a process.
        Cloned { parent: u32, child: u32 } = 22,
        /// A process of a sidecar executes a program.
        Executed { process: u32, arguments: Vec<String> } = 23,
        /// A process of a sidecar has ended.
        Ended { process: u32, has_failed: bool } = 24,
        /// A thread spins, so the program cannot go on. `maps` is the `/proc/self/maps` of its real
        /// process.
        Spins { stack: Vec<u64>, maps: String } = 25,
    }

    /// A request that concerns the real machine, and so is no part of a run.
    pub enum Aside {
        /// The guest has one more real process, which is a child of the world.
        Adopt { process: u32 } = 0,
        /// Asks the world to end an adopted process.
        Reap { process: u32 } = 1,
        /// Asks for the offsets of `CPUID` in generated code.
        Inspect { code: Vec<u8> } = 2,
    }

    /// An operation on the file system. Paths are absolute. `follows` says whether a symbolic link
    /// at the end of one is followed.
    pub enum FileOperation {
        /// Opens a regular file, or finds any other. Flags and mode are those of `open`.
        Open { path: String, flags: u64, mode: u64 } = 0,
        Stat { path: String, follows: bool } = 1,
        List { path: String } = 2,
        /// Creates a file of the type in `mode`. Only a symbolic link has a target.
        Make { path: String, mode: u64, target: String } = 3,
        Remove { path: String, is_directory: bool } = 4,
        Rename { from: String, to: String, replaces: bool } = 5,
        SyncDirectory { path: String } = 6,
        Read { handle: u32, offset: u64, count: u64 } = 7,
        /// Reads a file to map it, except for the zeros at its end, and at most `LOADED_MAX` bytes.
        Load { handle: u32 } = 8,
        Write { handle: u32, offset: u64, bytes: Vec<u8>, syncs: bool } = 9,
        SetLength { handle: u32, length: u64 } = 10,
        Sync { handle: u32 } = 11,
        /// Continues a `Load` that has read `LOADED_MAX` bytes.
        LoadFrom { handle: u32, offset: u64 } = 12,
        StatOpen { handle: u32 } = 13,
        Change { path: String, follows: bool, change: Change } = 14,
        ChangeOpen { handle: u32, change: Change } = 15,
        Link { from: String, to: String, follows: bool } = 16,
        Truncate { path: String, length: u64 } = 17,
        SyncAll {} = 18,
        /// Prepares `execve`. If the file is a script, its interpreter gets `name` as its path.
        Execute { path: String, name: String } = 19,
        /// Takes a lock, or with `None` releases it. Fails with EAGAIN if another open file on the
        /// disk has an exclusive one.
        Lock { handle: u32, is_exclusive: Option<bool> } = 20,
        /// Reserves, zeroes or frees a range. `mode` has the `FALLOC_FL_` flags of `fallocate`.
        Allocate { handle: u32, mode: u64, start: u64, end: u64 } = 21,
    }
}

/// The request in a guest's batch, if that is an aside.
pub fn aside(mut batch: &[u8]) -> Option<Aside> {
    // An aside's time is 0, so this check saves decoding almost all other batches twice.
    let Some(0) = u64::take(&mut batch) else { return None };
    if let Call::Aside { request } = Call::take(&mut batch)? { Some(request) } else { None }
}

/// The size of the length before a batch.
pub const HEAD: usize = size_of::<u32>();

/// Messages that are being gathered.
#[derive(Debug)]
pub struct Batch(Vec<u8>);

impl Default for Batch {
    fn default() -> Batch {
        Batch(alloc::vec![0; HEAD])
    }
}

impl Batch {
    /// Appends a message, or a part of one.
    pub fn push(&mut self, message: &impl Field) {
        message.put(&mut self.0);
    }

    /// Hands the batch with its length to `write`, and begins the next.
    pub fn send<T>(&mut self, write: impl FnOnce(&[u8]) -> T) -> T {
        let (length, messages) = self.0.split_at_mut(HEAD);
        length.copy_from_slice(&(messages.len() as u32).to_le_bytes());
        let written = write(&self.0);
        self.0.truncate(HEAD);
        written
    }
}

/// Reads one batch into `buffer`, and returns its messages; `None` once `read` returns no bytes.
/// Nothing may follow the batch before it is answered.
pub fn receive(buffer: &mut Vec<u8>, mut read: impl FnMut(&mut [u8]) -> usize) -> Option<&[u8]> {
    let mut filled = 0;
    let mut wanted = HEAD;
    while filled < wanted {
        // With room for all that a pipe holds, most batches take one read.
        buffer.resize(buffer.len().max(wanted).max(64 << 10), 0);
        let count @ 1.. = read(&mut buffer[filled..]) else { return None };
        filled += count;
        // Until the length is complete, only that is wanted.
        wanted = HEAD + u32::take(&mut &buffer[..filled]).unwrap_or(0) as usize;
    }
    Some(&buffer[HEAD..wanted])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_read_back_in_pieces_of_any_size_and_not_if_it_is_cut_off() {
        let operation =
            FileOperation::Write { handle: 3, offset: 9, bytes: vec![7; 70_000], syncs: true };
        let calls = [Call::File { thread: 1, operation }, Call::Exit { code: -1, signal: 0 }];
        let mut batch = Batch::default();
        calls.iter().for_each(|call| batch.push(call));
        let sent = batch.send(<[u8]>::to_vec);
        let decoded = |mut rest: &[u8], piece: usize| {
            let read = |to: &mut [u8]| {
                let count = piece.min(to.len());
                std::io::Read::read(&mut rest, &mut to[..count]).unwrap()
            };
            let mut buffer = Vec::new();
            let mut messages = receive(&mut buffer, read)?;
            Some(std::iter::from_fn(|| Call::take(&mut messages)).collect::<Vec<_>>())
        };
        for piece in [1, 3, 1 << 20] {
            assert_eq!(decoded(&sent, piece).unwrap(), calls);
        }
        assert_eq!(decoded(&sent[..sent.len() - 1], 64), None);
    }
}
