//! Reads Go's `pclntab`, the table of a program's functions and lines, which survives stripping.
//! Go's `debug/gosym` describes its layouts: those of Go 1.2, of 1.16, and from 1.18 on.

use std::ffi::CStr;
use std::ops::Range;

use memchr::memmem;
use object::{Object, ObjectSection};

/// The table, with the offsets of its parts.
#[derive(Default)]
pub struct Table<'a> {
    bytes: &'a [u8],
    /// The width of an address in bytes.
    width: u64,
    /// The base that is added to the addresses of functions.
    text: u64,
    /// The offset of the function names.
    names: u64,
    /// The offset of the index, which has the address and the record of each function.
    index: u64,
    /// The base that is added to the offsets of records.
    records: u64,
    /// It is `None` before Go 1.16, whose line tables this module does not read.
    lines: Option<LineTables>,
}

/// The offsets of the parts of the table that lead from an address to a line.
#[derive(Clone, Copy)]
struct LineTables {
    /// The compilation units.
    units: u64,
    /// The file names.
    files: u64,
    /// The tables of values by address.
    values: u64,
}

/// How the table of Go 1.20 and later begins on x86-64.
const HEADER: [u8; 8] = [0xf1, 0xff, 0xff, 0xff, 0, 0, 1, 8];
/// The offset of `text` in the runtime's `moduledata`.
const TEXT_OFFSET: usize = 22 * 8;

/// The offsets of `args`, `pcfile`, `pcln` and `cuOffset` in a function's record, after its address.
const ARGUMENTS: u64 = 4;
const PC_FILE: u64 = 16;
const PC_LINE: u64 = 20;
const UNIT: u64 = 28;
/// From Go 1.20 on, the offsets of `npcdata` and `nfuncdata`, and of the lists that they count.
const PC_DATA_COUNT: u64 = 24;
const FUNCTION_DATA_COUNT: u64 = 39;
const DATA_LISTS: u64 = 40;
/// The indices of `PCDATA_InlTreeIndex` and `FUNCDATA_InlTree` in those lists.
const INLINE_INDEX: u64 = 2;
const INLINE_TREE: u64 = 3;
/// The size of the runtime's `inlinedCall`.
const INLINED_CALL_BYTES: usize = 16;

/// A function, at the addresses for which it was linked.
pub struct Function<'a> {
    pub name: &'a str,
    pub addresses: Range<u64>,
    /// Where the fields of its record begin, after its address.
    fields: u64,
}

/// A call that the compiler has replaced with the code of its callee.
#[derive(Clone, Copy)]
pub struct InlinedCall<'a> {
    pub callee: &'a str,
    /// The address of an instruction that has the source position of the call.
    pub site: u64,
}

/// A value for each range of addresses, as pairs of the range's end and the value, in ascending
/// order.
pub type Spans<T> = Vec<(u64, T)>;

/// The value at an address.
pub fn at<T: Copy>(spans: &Spans<T>, address: u64) -> Option<T> {
    spans.get(spans.partition_point(|(end, _)| *end <= address)).map(|(_, value)| *value)
}

/// The first address in a section that holds `start`, and the section's bytes from there on.
fn find<'a>(file: &object::File<'a>, section: &str, start: [u8; 8]) -> Option<(u64, &'a [u8])> {
    let section = file.section_by_name(section)?;
    let bytes = section.data().ok()?;
    let at = memmem::find(bytes, &start)?;
    Some((section.address() + at as u64, &bytes[at..]))
}

impl<'a> Table<'a> {
    /// `None` if the file is no Go program, or its table has an unknown layout.
    pub fn of(file: &object::File<'a>) -> Option<Table<'a>> {
        let own = file
            .sections()
            .find(|section| section.name().is_ok_and(|name| name.ends_with(".gopclntab")));
        let (address, bytes) = match own {
            Some(section) => (section.address(), section.data().ok()?),
            // A C linker may merge the table into another section.
            None => find(file, ".data.rel.ro", HEADER)?,
        };
        // A C linker may put its own code before Go's. The runtime's `moduledata`, which begins
        // with the table's address, then says where Go's begins.
        let text = find(file, ".go.module", address.to_le_bytes())
            .and_then(|(_, module)| module.get(TEXT_OFFSET..)?.first_chunk().copied())
            .map_or(file.section_by_name(".text")?.address(), u64::from_le_bytes);
        // The header consists of words of eight bytes. The first begins with the magic number, and
        // the second counts the functions. In Go 1.2, the index follows them directly.
        let oldest = Table { bytes, width: 8, index: 16, ..Table::default() };
        let word = |index: u64| oldest.number(8 * index, 8);
        // The magic numbers are those of Go 1.2, 1.16, 1.18 and 1.20. From 1.18 on, addresses are
        // four bytes wide and relative to a base, which word 3 may hold.
        let (width, text, first_offset_word) = match oldest.number(0, 4)? {
            0xffff_fffb => return Some(oldest),
            0xffff_fffa => (8, 0, 3),
            0xffff_fff0 | 0xffff_fff1 => {
                (4, word(3).filter(|start| *start != 0).unwrap_or(text), 4)
            }
            _ => return None,
        };
        // The header lists the offsets of the names, units, files, values and index, in this order.
        let offset = |nth: u64| word(first_offset_word + nth).filter(|at| *at < bytes.len() as u64);
        let names = offset(0)?;
        let index = offset(4)?;
        let lines = Some(LineTables { units: offset(1)?, files: offset(2)?, values: offset(3)? });
        Some(Table { bytes, width, text, names, index, records: index, lines })
    }

    /// The little-endian number of `width` bytes at an offset.
    fn number(&self, at: u64, width: u64) -> Option<u64> {
        let bytes = self.bytes.get(at as usize..)?.get(..width as usize)?;
        Some(bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn string(&self, at: u64) -> Option<&'a str> {
        let string = CStr::from_bytes_until_nul(self.bytes.get(at as usize..)?).ok()?;
        Some(string.to_str().unwrap_or("?"))
    }

    /// All functions, by address; `None` if the table is damaged.
    pub fn functions(&self) -> Option<Vec<Function<'a>>> {
        // The index alternates between a function's address and the offset of its record, and ends
        // with the address after the last function. Word 1 of the header counts the functions.
        let word = |nth: u64| self.number(self.index + nth * self.width, self.width);
        let address = |nth: u64| self.text.checked_add(word(2 * nth)?);
        let function = |nth: u64| {
            let fields = word(2 * nth + 1)?.checked_add(self.records + self.width)?;
            let name = self.string(self.names + self.number(fields, 4)?)?;
            Some(Function { name, addresses: address(nth)?..address(nth + 1)?, fields })
        };
        (0..self.number(8, 8)?).map(function).collect()
    }

    /// The source files of a function's code. Inlined code has the file that it came from.
    pub fn files(&self, function: &Function<'_>) -> Option<Spans<&'a str>> {
        let LineTables { units, files, .. } = self.lines?;
        let unit = self.number(function.fields + UNIT, 4)?;
        // A unit has a list of four-byte offsets of file names. `unit` is the index at which the
        // function's list begins, and `file` counts from there.
        let name =
            |file: u32| self.string(files + self.number(units + 4 * (unit + u64::from(file)), 4)?);
        let spans = self.values(function, PC_FILE)?.into_iter();
        Some(spans.map(|(end, file)| (end, name(file).unwrap_or("?"))).collect())
    }

    /// The size of a function's arguments and results.
    pub fn argument_bytes(&self, function: &Function<'_>) -> Option<u64> {
        self.number(function.fields + ARGUMENTS, 4)
    }

    /// The lines of a function's code in those files.
    pub fn lines(&self, function: &Function<'_>) -> Option<Spans<u32>> {
        self.values(function, PC_LINE)
    }

    /// For each part of a function's code, the innermost inlined call that it belongs to. `None` if
    /// it has no such calls, or if the program has no symbols or is older than Go 1.20.
    ///
    /// `function_data` are the program's bytes from the symbol `go:func.*` on.
    pub fn inlined_calls(
        &self,
        function: &Function<'_>,
        function_data: &[u8],
    ) -> Option<Spans<Option<InlinedCall<'a>>>> {
        let field = |offset: u64, width: u64| self.number(function.fields + offset, width);
        let tables = field(PC_DATA_COUNT, 4)?;
        if !self.bytes.starts_with(&HEADER)
            || tables <= INLINE_INDEX
            || field(FUNCTION_DATA_COUNT, 1)? <= INLINE_TREE
        {
            return None;
        }
        let tree =
            function_data.get(field(DATA_LISTS + 4 * (tables + INLINE_TREE), 4)? as usize..)?;
        let call = |index: u32| {
            let (words, _) = tree.chunks(INLINED_CALL_BYTES).nth(index as usize)?.as_chunks();
            let word = |nth: usize| Some(u64::from(u32::from_le_bytes(*words.get(nth)?)));
            let callee = self.string(self.names + word(1)?)?;
            Some(InlinedCall { callee, site: function.addresses.start + word(2)? })
        };
        let spans = self.values(function, DATA_LISTS + 4 * INLINE_INDEX)?.into_iter();
        Some(spans.map(|(end, index)| (end, call(index))).collect())
    }

    /// Decodes the table of values to which a field of a function's record points. It consists of
    /// pairs of varints: the change of the value in zigzag form, and the change of the address. The
    /// value starts at -1.
    fn values(&self, function: &Function<'_>, field: u64) -> Option<Spans<u32>> {
        let offset = self.number(function.fields + field, 4).filter(|offset| *offset != 0)?;
        let mut rest = self.bytes.get((self.lines?.values + offset) as usize..)?;
        let mut varint = || prost::encoding::decode_varint(&mut rest).ok();
        let mut spans = Vec::new();
        let mut end = function.addresses.start;
        let mut value = u32::MAX;
        loop {
            let change = varint()? as u32;
            // A change of 0 ends the table, except in the first pair.
            if change == 0 && !spans.is_empty() {
                return Some(spans);
            }
            value = value.wrapping_add((change >> 1) ^ (change & 1).wrapping_neg());
            end = end.checked_add(varint()?)?;
            spans.push((end, value));
        }
    }
}
