//! Reads a file that a person has named. It may be anything: larger than the memory, a device, or a pipe.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// How long a program has to open the other end of a named pipe.
const WRITER_TIMEOUT: Timespec = Timespec { tv_sec: 3, tv_nsec: 0 };

/// Reads a whole file, but stops with an error after `max_mib`, and at a named pipe that no program writes to.
pub fn read(path: &Path, max_mib: u64) -> io::Result<Vec<u8>> {
    // Without NONBLOCK, opening a named pipe waits for a writer for ever.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let is_pipe = file.metadata()?.file_type().is_fifo();
    let is_silent = is_pipe && poll(&mut [PollFd::new(&file, PollFlags::IN)], Some(&WRITER_TIMEOUT))? == 0;

    // The reads may block again, so that a slow writer is waited for.
    rustix::fs::fcntl_setfl(&file, OFlags::empty())?;
    let mut bytes = Vec::new();
    file.take((max_mib << 20) + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_mib << 20 {
        return Err(io::Error::new(
            ErrorKind::FileTooLarge,
            format!("it is larger than the limit of {max_mib} MiB"),
        ));
    }

    if is_silent && bytes.is_empty() {
        return Err(io::Error::other("it is a named pipe to which no program writes"));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_stops_at_the_limit() {
        let refused = read(Path::new("/dev/zero"), 1).unwrap_err();
        assert_eq!(refused.to_string(), "it is larger than the limit of 1 MiB");
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        assert_eq!(read(file.path(), 1).unwrap().len(), 1 << 20);
    }

    #[test]
    fn a_named_pipe_is_read_only_if_a_program_writes_to_it() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join(".env");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        assert_eq!(read(&pipe, 1).unwrap_err().to_string(), "it is a named pipe to which no program writes");

        std::thread::scope(|scope| {
            scope.spawn(|| std::fs::write(&pipe, "A=1\n").unwrap());
            let text = std::iter::repeat_with(|| read(&pipe, 1)).take(20).find_map(Result::ok);
            assert_eq!(text.unwrap(), b"A=1\n");
        });
    }
}
