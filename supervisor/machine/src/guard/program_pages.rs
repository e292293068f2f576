//! Unmaps the pages of the program that only its start has needed: the loader's relocations, and the parsers of the
//! arguments and the log filter. `mlockall` would keep them in memory for ever.

use libc::{PF_W, PT_LOAD, c_int, c_void, dl_phdr_info};
use std::io;
use std::ops::Range;

/// A multiple of every page size of x86-64 and ARM.
const PAGE_MAX_BYTES: usize = 64 << 10;

/// Call it before memory is locked. The pages stay in the page cache, and each is mapped again when it is used.
#[allow(unsafe_code, reason = "the call would lose data in memory that was written")]
pub fn unmap_program_pages() -> io::Result<()> {
    for pages in read_only_pages() {
        // SAFETY: nothing has written to these pages, so they come back from the program's file as they are.
        if unsafe { libc::madvise(pages.start as *mut c_void, pages.len(), libc::MADV_DONTNEED) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Whole pages within the program's segments that never were writable. Relocated data is not among them.
#[allow(unsafe_code, reason = "rustix does not have this call")]
fn read_only_pages() -> Vec<Range<usize>> {
    unsafe extern "C" fn collect(object: *mut dl_phdr_info, _size: usize, found: *mut c_void) -> c_int {
        // SAFETY: the loader passes a valid description with so many headers, and `found` is the vector below.
        let (base, headers, found) = unsafe {
            let headers = std::slice::from_raw_parts((*object).dlpi_phdr, usize::from((*object).dlpi_phnum));
            ((*object).dlpi_addr as usize, headers, &mut *found.cast::<Vec<Range<usize>>>())
        };
        for header in headers.iter().filter(|header| header.p_type == PT_LOAD && header.p_flags & PF_W == 0) {
            let start = base + header.p_vaddr as usize;
            let end = start + header.p_filesz as usize;
            found.push(start.next_multiple_of(PAGE_MAX_BYTES)..end - end % PAGE_MAX_BYTES);
        }
        // The program comes first, and this stops before its libraries.
        1
    }
    let mut found: Vec<Range<usize>> = Vec::new();
    // SAFETY: `found` outlives the call, and has the type that `collect` expects.
    unsafe { libc::dl_iterate_phdr(Some(collect), (&raw mut found).cast()) };
    found.retain(|pages| pages.start < pages.end);
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;
    use std::sync::atomic::{AtomicU8, Ordering};

    static CONSTANT: [u8; 2 * PAGE_MAX_BYTES] = [7; 2 * PAGE_MAX_BYTES];
    static RELOCATED: [&u8; PAGE_MAX_BYTES / 2] = [&8; PAGE_MAX_BYTES / 2];
    static WRITTEN: AtomicU8 = AtomicU8::new(1);

    fn is_chosen<T>(place: &T) -> bool {
        read_only_pages().iter().any(|pages| pages.contains(&std::ptr::from_ref(place).addr()))
    }

    #[test]
    fn only_pages_that_come_back_unchanged_are_unmapped() {
        let (constant, relocated) = (&CONSTANT[PAGE_MAX_BYTES], &RELOCATED[PAGE_MAX_BYTES / 4]);
        assert_eq!([is_chosen(constant), is_chosen(relocated), is_chosen(&WRITTEN)], [true, false, false]);
        WRITTEN.store(9, Ordering::SeqCst);
        unmap_program_pages().unwrap();
        assert_eq!([*black_box(constant), **black_box(relocated), WRITTEN.load(Ordering::SeqCst)], [7, 8, 9]);
    }
}
