//! Says where a thread spins. That may be in a library or in a child's program, so the files come
//! from the mappings of its real process.

use std::ops::Range;
use std::path::Path;

use object::{Object, ObjectSegment, ObjectSymbol};

use crate::pclntab::Table;

/// Executable pages, from a line of `/proc/self/maps`.
struct Code<'a> {
    addresses: Range<u64>,
    offset: u64,
    /// The mapped file. Generated code has none, and neither has a program from the simulated disk.
    file: Option<&'a Path>,
}

impl Code<'_> {
    fn parse(line: &str) -> Option<Code<'_>> {
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let permissions = fields.next()?;
        if !permissions.contains('x') {
            return None;
        }
        let offset = number(fields.next()?)?;
        // The device and the inode come before the name.
        let file =
            fields.nth(2).map(|name| Path::new(name.trim_start())).filter(|path| path.is_file());
        Some(Code { addresses: number(start)?..number(end)?, offset, file })
    }

    /// Names an address as well as its file allows.
    fn place(&self, address: u64) -> String {
        let Some(file) = self.file else { return format!("the code at {address:#x}") };
        let name = file.file_name().unwrap_or_default().display();
        let offset = address - self.addresses.start + self.offset;
        match function(file, offset) {
            Some(function) => format!("{function} of {name}"),
            None => format!("{name} at offset {offset:#x}"),
        }
    }
}

/// The function at an offset in a file. A stripped file still names those that it exports.
fn function(path: &Path, offset: u64) -> Option<String> {
    let bytes = std::fs::read(path).ok()?;
    let file = object::File::parse(&*bytes).ok()?;
    let address = file.segments().find_map(|segment| {
        let (start, length) = segment.file_range();
        (start..start + length).contains(&offset).then(|| segment.address() + (offset - start))
    })?;
    let of_go = || {
        let mut functions = Table::of(&file)?.functions()?.into_iter();
        functions
            .find(|function| function.addresses.contains(&address))
            .map(|function| function.name.to_owned())
    };
    let mut symbols = file.symbols().chain(file.dynamic_symbols());
    let symbol = symbols
        .find(|symbol| (symbol.address()..symbol.address() + symbol.size()).contains(&address));
    symbol.and_then(|symbol| symbol.name().ok()).map(str::to_owned).or_else(of_go)
}

/// The message for a spinning thread with this stack, which follows "cannot". `maps` is the
/// `/proc/self/maps` of its real process.
pub fn describe(stack: &[u64], maps: &str, offers_one_cpu: bool) -> String {
    let code = Vec::from_iter(maps.lines().filter_map(Code::parse));
    // Without frame pointers, the stack skips callers, and soon has numbers that are not code.
    // So only its first three entries are shown.
    let places = stack.iter().take(3).map_while(|address| {
        code.iter().find(|code| code.addresses.contains(address)).map(|code| code.place(*address))
    });
    let mut details = Vec::from_iter(places).join(", reached from ");
    if details.is_empty() {
        details += "unknown code";
    }
    if offers_one_cpu {
        details += "; if it waits for another thread, try `cpus=1` on its `app` line";
    }
    format!("preempt a thread that spins without a system call or a clock read (in {details})")
}
