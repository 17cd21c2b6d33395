//! `execve` in user space: maps a program and its dynamic linker, and builds the first stack and a
//! vDSO (System V ABI, AMD64 supplement, section 3.4).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Space;
use crate::abi::{MAP_ANONYMOUS, MAP_FIXED, MAP_PRIVATE, PROT_EXEC, PROT_RW, PROT_RWX, sys};
use crate::layout::{INTERPRETER, PAGE, PROGRAM, STUBS};
use crate::machine::frame::{DEFAULT_CONTROL, Frame, register};
use crate::machine::{host, patch, user};
use crate::parts::memory::{Memory, STACK_BYTES};
use crate::parts::processes::Process;
use crate::parts::world::give_up;
use crate::protocol::{Executable, Program};
use crate::random::Stream;

/// The size of an ELF program header.
const HEADER_BYTES: u64 = 56;
const PT_LOAD: u64 = 1;
const PT_DYNAMIC: u64 = 2;
const PT_INTERP: u64 = 3;
/// The address space that the dynamic linker may take.
const LINKER_BYTES: u64 = 16 << 20;

/// `stored` bytes of a file from `offset` on, followed by zeros up to `size`, at the address `at`.
struct Segment {
    offset: u64,
    stored: u64,
    at: u64,
    size: u64,
    is_code: bool,
}

/// An ELF file that is mapped into memory.
#[derive(Default)]
struct Image {
    /// The distance between the addresses in the file and those in memory.
    bias: u64,
    entry: u64,
    /// The address of the program headers in memory, or 0 if no segment contains them.
    headers: u64,
    header_count: u64,
    /// Whether the file asks for a dynamic linker.
    is_dynamic: bool,
}

/// Maps the ELF file at a real path, or `content` if the path is empty. A position-independent file
/// goes to `base`. An error is the reason why the program cannot run, as the user will read it.
fn map_image(memory: &mut Memory, path: &str, content: &[u8], base: u64) -> Result<Image, String> {
    let file = match path {
        "" => host::File::holding(content),
        _ => host::File::open(path).map_err(|errno| format!("errno {} at its opening", errno.0))?,
    };
    // A field beyond the end of the file reads as 0.
    let field = |offset: u64, length: usize| {
        let mut bytes = [0; 8];
        file.read_at(offset, &mut bytes[..length]);
        u64::from_le_bytes(bytes)
    };
    // The magic number is `\x7fELF`. The class must be ELFCLASS64 (2), and the machine EM_X86_64
    // (62).
    if field(0, 4) != 0x464c_457f {
        return Err("it is not an ELF executable".into());
    }
    if (field(4, 1), field(18, 2)) != (2, 62) {
        return Err(format!("it is built for ELF machine {}, and not for x86-64", field(18, 2)));
    }
    // These fields are `e_type` (3 is ET_DYN), `e_phoff`, `e_entry` and `e_phnum`.
    let bias = if field(16, 2) == 3 { base } else { 0 };
    let table = field(32, 8);
    let entry = bias + field(24, 8);
    let header_count = field(56, 2);
    let mut image = Image { bias, entry, header_count, ..Image::default() };
    for header in (0..header_count).map(|index| table + index * HEADER_BYTES) {
        // These are `p_offset`, `p_vaddr`, `p_filesz` and `p_memsz`.
        let [offset, address, stored, size] = [8, 16, 32, 40].map(|at| field(header + at, 8));
        if field(header, 4) == PT_INTERP {
            image.is_dynamic = true;
        } else if field(header, 4) == PT_LOAD {
            let at = bias.saturating_add(address);
            // A program must end below the dynamic linker. For the linker itself, `base` is
            // `INTERPRETER`, so the second limit applies.
            if at.saturating_add(size) > INTERPRETER.max(base + LINKER_BYTES) {
                return Err("it is too large, or linked above 1 GB".into());
            }
            if (offset..offset + stored).contains(&table) {
                image.headers = at + table - offset;
            }
            // The lowest bit of `p_flags` is PF_X.
            let is_code = field(header + 4, 4) & 1 != 0;
            map_segment(memory, &file, Segment { offset, stored, at, size, is_code })
                .ok_or("it cannot be mapped")?;
        }
    }
    Ok(image)
}

/// Maps a segment, or returns `None` if the file is truncated or the host refuses. The pages stay
/// writable, so that they can be patched.
fn map_segment(
    memory: &mut Memory,
    file: &host::File,
    Segment { offset, stored, at, size, is_code }: Segment,
) -> Option<()> {
    // A mapping must begin at a page boundary, both in memory and in the file.
    let slack = at % PAGE;
    let start = at - slack;
    let flags = MAP_PRIVATE | MAP_FIXED;
    let protection = PROT_RW | if is_code { PROT_EXEC } else { 0 };
    host::change_memory(sys::MMAP, [start, slack + size, protection, flags | MAP_ANONYMOUS])
        .ok()?;
    memory.record_private(start, slack + size, protection);
    if stored > 0 {
        // Check that the last byte exists, because a truncated file would otherwise fault much
        // later.
        if file.read_at(offset + stored - 1, &mut [0]) == 0 {
            return None;
        }
        let arguments =
            [start, slack + stored, protection, flags, file.0, offset.checked_sub(slack)?];
        host::change_memory(sys::MMAP, arguments).ok()?;
    }
    // The rest of the last mapped page shows unrelated bytes of the file, but must be zeros.
    if size > stored {
        user::bytes(at + stored, (at + stored).next_multiple_of(PAGE) - (at + stored)).fill(0);
    }
    Some(())
}

/// Writes the smallest ELF image that Go and glibc accept as a vDSO. Its only function is
/// `clock_gettime`.
fn write_vdso(clock_gettime: u64) {
    const NAMES: &[u8] = b"\0__vdso_clock_gettime\0";
    // The offsets of its sections.
    let dynamic = 0x100;
    let symbols = 0x200;
    let hash = 0x300;
    let versions = 0x400;
    let names = 0x500;
    let put = |offset: u64, words: &[u64]| user::write_array(STUBS.start + offset, words);
    // The ELF header has 64 bytes. Its words are the magic number with the class, padding, ET_DYN
    // with EM_X86_64 and the version, `e_entry`, `e_phoff`, `e_shoff`, the sizes of the headers,
    // and `e_phnum`. Two program headers follow, each with the flag PF_R (4).
    let sizes = 64 << 32 | HEADER_BYTES << 48;
    put(0, &[0x0001_0102_464c_457f, 0, 3 | 62 << 16 | 1 << 32, 0, 64, 0, sizes, 2]);
    put(64, &[PT_LOAD | 4 << 32, 0, 0, 0, PAGE, PAGE, PAGE]);
    put(64 + HEADER_BYTES, &[PT_DYNAMIC | 4 << 32, dynamic, dynamic, dynamic, 80, 80, 8]);
    // DT_STRTAB, DT_SYMTAB, DT_HASH and DT_VERDEF.
    put(dynamic, &[5, names, 6, symbols, 4, hash, 0x6fff_fffc, versions]);
    // The second symbol is a global function, and alone in the one bucket.
    put(symbols + 24, &[1 | 0x12 << 32 | 1 << 48, clock_gettime - STUBS.start]);
    put(hash, &[1 | 2 << 32, 1]);
    // Only the base version.
    put(versions, &[1 | 1 << 16]);
    user::bytes(STUBS.start + names, NAMES.len() as u64).copy_from_slice(NAMES);
}

impl Space {
    /// Loads an executable for a process into this address space, which is empty. Returns the
    /// registers of its first thread. Ends the guest if the executable cannot be mapped.
    pub fn load(
        &mut self,
        executable: Executable,
        process: &mut Process,
        guest: &Program,
        entropy: &mut Stream,
    ) -> Frame {
        let Executable { path, real_path, content, linker, prefix, .. } = executable;
        let mut load = |real_path: &str, base| {
            map_image(&mut self.memory, real_path, &content, base)
                .unwrap_or_else(|why| give_up(format!("run {path}: {why}"), Vec::new()))
        };
        let program = load(&real_path, PROGRAM);
        let linker = program.is_dynamic.then(|| load(&linker, INTERPRETER));
        for site in executable.sites {
            patch::intercept(site, PROT_RWX);
        }
        write_vdso(self.patches.emit_clock_function());
        for function in executable.hooks {
            self.patches.hook_function(function);
        }
        self.is_go = executable.is_go;
        process.executable = path;
        // A prefix, such as a script's interpreter, replaces `argv[0]`.
        let replaced = if prefix.is_empty() { 0 } else { process.arguments.len().min(1) };
        process.arguments.splice(..replaced, prefix.into_iter().map(String::into_bytes));
        let mut frame = Frame { control: DEFAULT_CONTROL, ..Frame::default() };
        frame.general[register::RIP] = linker.as_ref().unwrap_or(&program).entry;
        let linker_base = linker.map_or(0, |image| image.bias);
        frame.general[register::RSP] =
            self.build_stack(&program, linker_base, process, guest, entropy);
        // Only the interrupt flag and the reserved bit 1 are set.
        frame.general[register::FLAGS] = 0x202;
        frame
    }

    /// Builds the first stack, with the arguments, the environment and the auxiliary vector.
    /// Returns the stack pointer.
    fn build_stack(
        &mut self,
        program: &Image,
        linker_base: u64,
        process: &Process,
        guest: &Program,
        entropy: &mut Stream,
    ) -> u64 {
        let mut top = self.memory.map_stack() + STACK_BYTES;
        // The new stack is all zeros, so skipping one byte terminates each string.
        let mut push = |bytes: &[u8]| {
            top -= bytes.len() as u64 + 1;
            user::bytes(top, bytes.len() as u64).copy_from_slice(bytes);
            top
        };
        // The strings ascend without gaps, as programs that set their title expect. So they are
        // pushed from the last one on, and `words` is built backwards: `envp`, `argv` and `argc`.
        let mut words = Vec::new();
        for strings in [&process.environment, &process.arguments] {
            words.push(0);
            for string in strings.iter().rev() {
                words.push(push(string));
            }
        }
        words.push(process.arguments.len() as u64);
        words.reverse();
        // The group has the ID of the user.
        let user = u64::from(process.user());
        let mut random = [0; 16];
        entropy.fill(&mut random);
        // The keys are AT_PHDR, AT_PHENT, AT_PHNUM, AT_PAGESZ, AT_BASE, AT_ENTRY, the four user and
        // group IDs, AT_CLKTCK, AT_RANDOM, AT_SYSINFO_EHDR and AT_NULL.
        let auxiliary = [
            [3, program.headers],
            [4, HEADER_BYTES],
            [5, program.header_count],
            [6, PAGE],
            [7, linker_base],
            [9, program.entry],
            [11, user],
            [12, user],
            [13, user],
            [14, user],
            [17, 100],
            [25, push(&random)],
            [33, STUBS.start],
            [0, 0],
        ];
        // Only applications get AT_SECURE, and AT_EXECFN, which points to `argv[0]`. Adding them
        // for servers would move their stacks, and so change the runs of saved plans.
        let more: &[_] = if guest.is_server { &[] } else { &[[23, 0], [31, words[1]]] };
        self.auxiliary = [more, &auxiliary].concat().concat();
        words.extend(&self.auxiliary);
        // The ABI requires a stack pointer that is a multiple of 16.
        let pointer = (top - 8 * words.len() as u64) / 16 * 16;
        user::write_array(pointer, &words);
        pointer
    }
}
