//! Unpacks a message that Dovecot has stored compressed. Like Dovecot, it goes by the first bytes and not by the name.

use std::io::{self, BufRead, Cursor, Read};

const GZIP: &[u8] = b"\x1f\x8b";
const BZIP2: &[u8] = b"BZh";
const XZ: &[u8] = b"\xfd7zXZ\0";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
const DOVECOT_LZ4: &[u8] = b"Dovecot-LZ4\x0d\x2a\x9b\xc5";

/// The largest chunk of LZ4 that Dovecot reads. It writes chunks of 64 KiB.
const LZ4_CHUNK_MAX: usize = 1 << 20;

/// The content of a file, unpacked if it is compressed.
pub fn unpacked<'a>(mut file: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let start = file.fill_buf()?;
    Ok(if start.starts_with(GZIP) {
        Box::new(flate2::bufread::MultiGzDecoder::new(file))
    } else if start.starts_with(BZIP2) {
        Box::new(bzip2::bufread::MultiBzDecoder::new(file))
    } else if start.starts_with(XZ) {
        Box::new(lzma_rust2::XzReader::new(file, true))
    } else if start.starts_with(ZSTD) {
        Box::new(Zstd { file, frame: ruzstd::decoding::FrameDecoder::new(), is_in_frame: false })
    } else if start.starts_with(DOVECOT_LZ4) {
        file.consume(DOVECOT_LZ4.len());
        let chunk_max = read_length(&mut file, LZ4_CHUNK_MAX)?;
        Box::new(DovecotLz4 { file, chunk_max, chunk: Cursor::default() })
    } else {
        Box::new(file)
    })
}

/// Reads all frames of Zstandard. ruzstd's own reader ends after the first.
struct Zstd<R> {
    file: R,
    frame: ruzstd::decoding::FrameDecoder,
    is_in_frame: bool,
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.is_in_frame {
                if self.file.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                self.frame.reset(&mut self.file).map_err(io::Error::other)?;
            }

            let one_block = ruzstd::decoding::BlockDecodingStrategy::UptoBlocks(1);
            let has_ended = self.frame.decode_blocks(&mut self.file, one_block).map_err(io::Error::other)?;
            self.is_in_frame = !has_ended;
        }
        self.frame.read(into)
    }
}

/// Dovecot's own framing: after the mark comes the largest size of an unpacked chunk, and then each chunk as its
/// length and a block of LZ4.
struct DovecotLz4<R> {
    file: R,
    chunk_max: usize,
    chunk: Cursor<Vec<u8>>,
}

impl<R: BufRead> Read for DovecotLz4<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.chunk.fill_buf()?.is_empty() && !self.file.fill_buf()?.is_empty() {
            // What can't be compressed grows a little.
            let mut block = vec![0; read_length(&mut self.file, 2 * LZ4_CHUNK_MAX)?];
            self.file.read_exact(&mut block)?;
            let chunk = lz4_flex::block::decompress(&block, self.chunk_max).map_err(io::Error::other)?;
            self.chunk = Cursor::new(chunk);
        }
        self.chunk.read(into)
    }
}

/// Reads a number of 32 bits, big-endian.
fn read_length(file: &mut impl Read, limit: usize) -> io::Result<usize> {
    let mut bytes = [0; 4];
    file.read_exact(&mut bytes)?;
    let length = u32::from_be_bytes(bytes) as usize;
    if length > limit {
        return Err(io::Error::other(format!("a chunk of LZ4 claims to have {length} bytes")));
    }
    Ok(length)
}
