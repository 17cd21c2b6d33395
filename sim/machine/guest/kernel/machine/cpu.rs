//! Emulates `CPUID` with a fixed set of features. CPU features select code paths, including Go's
//! hash function, so a seed replays only if the program sees the same features.

use alloc::format;
use alloc::string::String;
use core::arch::asm;
use core::arch::x86_64::__cpuid_count;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

use super::host;
use crate::abi::sys;

pub const ARCH_SET_FS: u64 = 0x1002;

/// Leaf 1: x86-64-v2 with AES and PCLMULQDQ, and without AVX, XSAVE and RDRAND. Changing a bit
/// here or in `cpuid` changes what seeds mean, and so needs a new `Cpu::name`.
const FEATURES_ECX: u32 = 0x0298_2203;
const FEATURES_EDX: u32 = 0x0780_a111;
/// Applications also see this bit of `edx`. It selects no code path, but HotSpot requires it.
const CLFLUSH: u32 = 1 << 19;

#[derive(Default)]
pub struct Cpu {
    /// The bits of `FEATURES_ECX` that the host has.
    pub features: u32,
    has_wrfsbase: bool,
}

/// The value of `fs` in this real process.
static THREAD_POINTER: AtomicU64 = AtomicU64::new(0);

impl Cpu {
    /// Reads the features of the real CPU. It must be called before `entry::trap` makes `CPUID`
    /// fault.
    pub fn detect() -> Cpu {
        let features = __cpuid_count(1, 0).ecx & FEATURES_ECX;
        Cpu { features, has_wrfsbase: has_wrfsbase() }
    }

    /// Names the features that the program sees.
    pub fn name(&self) -> String {
        match self.features {
            FEATURES_ECX => "fixed-1".into(),
            fewer => format!("host-{fewer:08x}"),
        }
    }

    /// Switches to a thread's local storage. The kernel has none of its own.
    pub fn set_thread_pointer(&self, pointer: u64) {
        if THREAD_POINTER.load(Relaxed) == pointer {
            return;
        }
        THREAD_POINTER.store(pointer, Relaxed);
        if self.has_wrfsbase {
            // SAFETY: the host has enabled the instruction, and the kernel does not use `fs`.
            unsafe { asm!("wrfsbase {}", in(reg) pointer, options(nostack, nomem)) };
        } else {
            // SAFETY: the kernel does not use `fs`.
            unsafe { host::call(sys::ARCH_PRCTL, [ARCH_SET_FS, pointer]) }
                .expect("it is an address");
        }
    }
}

/// Whether `AT_HWCAP2` says that Linux allows `wrfsbase`, as it does from 5.9 on.
fn has_wrfsbase() -> bool {
    let Ok(vector) = host::File::open("/proc/self/auxv").map(|file| file.read_all()) else {
        return false;
    };
    // Each entry is a key and a value of 8 little-endian bytes, and all keys fit into their first
    // byte. AT_HWCAP2 is 26, and HWCAP2_FSGSBASE is 2.
    vector.as_chunks::<16>().0.iter().any(|pair| pair[0] == 26 && pair[8] & 2 != 0)
}

/// The emulated result of `CPUID`: `eax`, `ebx`, `ecx` and `edx`. The vendor is AMD, because glibc
/// reads features only for vendors that it knows, and AMD describes its caches in only two leaves.
pub fn cpuid(leaf: u32, features: u32, has_clflush: bool) -> [u32; 4] {
    let [b, d, c] = [*b"Auth", *b"enti", *b"cAMD"].map(u32::from_le_bytes);
    match leaf {
        // This leaf and 0x8000_0000 give the highest leaf of their range, and the vendor.
        0 => [1, b, c, d],
        // The family 10h, and lines of 64 bytes for CLFLUSH.
        1 => [0x0010_0f00, 0x0800, features, FEATURES_EDX | if has_clflush { CLFLUSH } else { 0 }],
        0x8000_0000 => [0x8000_0006, b, c, d],
        // LAHF; SYSCALL, NX and long mode.
        0x8000_0001 => [0, 0, 1, 0x2010_0800],
        // Caches of 32 KiB, 512 KiB and 8 MiB, with lines of 64 bytes.
        0x8000_0005 => [0, 0, 0x2008_0140, 0x2008_0140],
        0x8000_0006 => [0, 0, 0x0200_6140, 0x0040_8140],
        _ => [0; 4],
    }
}
