//! Unmaps the program's table of relocations. The loader has read all of it, so the guard would lock megabytes that
//! nothing reads again.

use rustix::mm::{Advice, madvise};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// A multiple of every machine's page size.
const PAGE_MAX: usize = 64 << 10;
/// How a little-endian ELF file of 64 bits begins. The names of its fields are those of elf(5).
const MAGIC: &[u8] = b"\x7fELF\x02\x01";
const SHT_RELA: usize = 4;
const SHF_ALLOC: usize = 2;

unsafe extern "C" {
    /// The linker's name for the program's first byte.
    static __ehdr_start: u8;
}

/// Call it before the memory is locked.
pub fn unmap() -> io::Result<()> {
    let Some(pages) = table_pages()? else { return Ok(()) };
    let start = std::ptr::without_provenance_mut(pages.start);
    // SAFETY: these pages are a read-only mapping of the program's file, so a later access would find the same bytes.
    Ok(unsafe { madvise(start, pages.len(), Advice::LinuxDontNeed) }?)
}

/// The addresses of the pages that hold nothing but the table.
fn table_pages() -> io::Result<Option<Range<usize>>> {
    let program = File::open("/proc/self/exe")?;
    let header_at = |offset: usize| {
        let mut bytes = [0_u8; 64];
        program.read_exact_at(&mut bytes, offset as u64).map(|()| bytes)
    };
    let number = |bytes: &[u8]| bytes.iter().rev().fold(0, |high, low| (high << 8) | usize::from(*low));
    let elf = header_at(0)?;
    if !elf.starts_with(MAGIC) {
        return Ok(None);
    }
    let [e_shoff, e_shentsize, e_shnum] = [40..48, 58..60, 60..62].map(|field| number(&elf[field]));
    for index in 0..e_shnum {
        let section = header_at(e_shoff + index * e_shentsize)?;
        let [sh_type, sh_flags, sh_addr, sh_offset, sh_size] =
            [4..8, 8..16, 16..24, 24..32, 32..40].map(|field| number(&section[field]));
        // It is loaded, not writable, and as far from the first byte as in the file.
        if sh_type == SHT_RELA && sh_flags == SHF_ALLOC && sh_addr == sh_offset {
            let start = (&raw const __ehdr_start).addr() + sh_addr;
            let pages = start.next_multiple_of(PAGE_MAX)..(start + sh_size) / PAGE_MAX * PAGE_MAX;
            return Ok((!pages.is_empty()).then_some(pages));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each of them takes 24 bytes of the table. The kernel may map 2 MiB at either end again, with their neighbours.
    static POINTERS: [&u8; 200_000] = [&7; 200_000];

    #[test]
    fn the_table_leaves_the_memory_and_what_was_relocated_stays() {
        let pages = table_pages().unwrap().unwrap();
        unmap().unwrap();
        let printed = std::process::Command::new("getconf").arg("PAGESIZE").output().unwrap().stdout;
        let page_size: usize = String::from_utf8(printed).unwrap().trim().parse().unwrap();
        let (middle, mut entry) = (pages.start.midpoint(pages.end) / page_size, [0; 8]);
        File::open("/proc/self/pagemap").unwrap().read_exact_at(&mut entry, middle as u64 * 8).unwrap();
        assert_eq!(u64::from_ne_bytes(entry) >> 63, 0, "the page is present");
        assert!(std::hint::black_box(&POINTERS).iter().all(|pointer| **pointer == 7));
    }
}
