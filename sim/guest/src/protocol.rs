//! The protocol between the simulator (the world) and the guest kernel in a sandboxed process.
//!
//! They take turns. The world sends a batch of [`Event`]s that ends with `Run`. The guest runs its
//! threads for at most [`QUANTUM_NS`] of virtual time, and answers with a batch of [`Call`]s, each
//! with its time, that ends with `Yield`, `Exit` or `Unsupported`. A batch is its length in four
//! bytes, and then its messages. Times are nanoseconds of virtual time unless said otherwise.

use alloc::string::String;
use alloc::vec::Vec;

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

/// The most that one answer brings of a file that is mapped. Both sides copy it several times.
pub const LOADED_MAX: u64 = 64 << 20;

/// A time that never comes.
pub const NEVER: u64 = u64::MAX;

/// As the offset of a write: wherever the file ends when the disk takes it.
pub const AT_END: u64 = u64::MAX;

/// A value in a message.
pub trait Field: Sized {
    /// Appends the value.
    fn put(&self, to: &mut Vec<u8>);
    /// Takes a value from the front; `None` if there is none.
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
                self.iter().for_each(|item| item.put(to));
            }
            fn take(from: &mut &[u8]) -> Option<Self> {
                (0..u32::take(from)?).map(|_| Field::take(from)).collect()
            }
        }
    )*};
}
lists!(u64 String);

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

    /// The program that a guest runs.
    pub struct Program {
        /// Its path on the real machine.
        pub path: String,
        /// The same for its dynamic linker, if it has one.
        pub linker: String,
        /// Its `argv`.
        pub arguments: Vec<String>,
        /// Its variables, as `NAME=value`.
        pub environment: Vec<String>,
        /// The name of its host, of at most 64 bytes.
        pub hostname: String,
        /// The address of its host.
        pub ip: u32,
        /// Every system call takes the slow path of a signal. That must not change the run.
        pub always_traps: bool,
        /// The instructions that are patched, so that the host need not trap them. That must not
        /// change the run.
        pub patched: u32,
        /// The addresses to patch, in the program and its dynamic linker.
        pub sites: Vec<u64>,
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
        /// Selects those sites.
        pub salt: u64,
        /// The entries of these Go functions are chosen too, by their addresses in memory.
        pub functions: Vec<u64>,
        /// A thread stalls at one in this many visits to a chosen place.
        pub one_in: u32,
        /// The longest stall.
        pub longest: u64,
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

    /// The answer to a call for which a thread waits.
    pub struct Reply {
        /// Linux's error number, or 0.
        pub errno: i32,
        /// Of `Open`: the name of the open file.
        pub handle: u32,
        /// Of `Open` and `Stat`: the inode's number.
        pub inode: u64,
        /// Of `Open` and `Stat`: it is a directory.
        pub is_directory: bool,
        /// Of `Open` and `Stat`: the file's length. Of `Write`: the offset after its bytes.
        pub length: u64,
        /// Of `Read` and `Load`.
        pub bytes: Vec<u8>,
        /// Of `Load`: the offsets at which instructions are patched, if they are mapped as code.
        pub sites: Vec<u64>,
        /// Of `List`: the names in order. That of a directory ends with a slash.
        pub names: Vec<String>,
    }
}

messages! {
    /// What a world tells a guest.
    pub enum Event {
        /// Seeds the scheduler, the stalls and the entropy. It comes first, and may come again.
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
        /// Nothing more arrives: because of this error, or 0 if the peer has finished.
        Closed { socket: u32, errno: i32 } = 7,
        /// Wakes a thread that has asked something.
        Answer { thread: u32, reply: Reply } = 8,
        /// Sends the process a signal.
        Signal { number: u32 } = 9,
        /// Replaces the stalls.
        Stall { stalls: Stalls } = 10,
        /// Asks at once, outside of any turn, for a `Yield` whose hash is that of the program's
        /// writable memory.
        HashMemory {} = 11,
        /// Asks at once, outside of any turn, for a copy of the process. The copy is a child of the
        /// world, and takes its batches from and answers to the pipes at these paths.
        Fork { input: String, output: String } = 12,
        /// Makes computing take time. If it comes at all, it comes third.
        Compute { processor: Processor } = 13,
    }

    /// What a guest tells its world.
    pub enum Call {
        /// Writes to standard output (1) or standard error (2).
        Print { stream: u32, bytes: Vec<u8> } = 0,
        /// Accepts connections at an address. The thread waits for an answer.
        Listen { thread: u32, socket: u32, address: Address } = 1,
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
        /// `hash` covers all entries of the kernel so far.
        Yield { ready: u64, deadline: u64, hash: u64 } = 10,
        /// The program has ended: by this signal, or with this code if that is 0.
        Exit { code: i32, signal: u32 } = 11,
        /// The program cannot go on here. `what` follows "cannot".
        Unsupported { what: String, stack: Vec<u64> } = 12,
        /// Answers `Fork` with the copy's process ID, or with 0 if there is no copy.
        Forked { process: u32 } = 13,
    }

    /// An operation on the disk. Paths are relative to the root, and have no `.` or `..`.
    pub enum FileOperation {
        /// Opens a file, or finds a directory.
        Open { path: String, creates: bool, is_exclusive: bool, truncates: bool } = 0,
        Stat { path: String } = 1,
        List { path: String } = 2,
        MakeDirectory { path: String } = 3,
        Remove { path: String, is_directory: bool } = 4,
        Rename { from: String, to: String } = 5,
        SyncDirectory { path: String } = 6,
        Read { handle: u32, offset: u64, count: u64 } = 7,
        /// Reads a file to map it, except for the zeros at its end, and at most `LOADED_MAX` bytes.
        Load { handle: u32 } = 8,
        Write { handle: u32, offset: u64, bytes: Vec<u8> } = 9,
        SetLength { handle: u32, length: u64 } = 10,
        Sync { handle: u32 } = 11,
        /// Continues a `Load` that has read `LOADED_MAX` bytes.
        LoadFrom { handle: u32, offset: u64 } = 12,
    }
}

/// Messages that are being gathered.
#[derive(Debug)]
pub struct Batch(Vec<u8>);

impl Default for Batch {
    fn default() -> Batch {
        Batch(alloc::vec![0; size_of::<u32>()])
    }
}

impl Batch {
    /// Appends a message, or a part of one.
    pub fn push(&mut self, message: &impl Field) {
        message.put(&mut self.0);
    }

    /// Hands the batch with its length to `write`, and begins the next.
    pub fn send<T>(&mut self, write: impl FnOnce(&[u8]) -> T) -> T {
        let (length, messages) = self.0.split_at_mut(size_of::<u32>());
        length.copy_from_slice(&(messages.len() as u32).to_le_bytes());
        let written = write(&self.0);
        self.0.truncate(size_of::<u32>());
        written
    }
}

/// Reads one batch into `buffer`, and returns its messages; `None` once `read` returns no bytes.
/// Nothing may follow the batch before it is answered.
pub fn receive(buffer: &mut Vec<u8>, mut read: impl FnMut(&mut [u8]) -> usize) -> Option<&[u8]> {
    const HEAD: usize = size_of::<u32>();
    let (mut filled, mut wanted) = (0, HEAD);
    while filled < wanted {
        buffer.resize(buffer.len().max(wanted).max(64 << 10), 0);
        filled += Some(read(&mut buffer[filled..])).filter(|count| *count > 0)?;
        wanted = HEAD + u32::take(&mut &buffer[..filled]).unwrap_or(0) as usize;
    }
    Some(&buffer[HEAD..wanted])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_read_back_in_pieces_of_any_size_and_not_if_it_is_cut_off() {
        let operation = FileOperation::Write { handle: 3, offset: 9, bytes: vec![7; 70_000] };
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
