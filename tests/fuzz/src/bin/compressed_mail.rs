//! A message that Dovecot has stored compressed.

#![no_main]

#[path = "../../../../services/mail_import/src/files/compression.rs"]
mod compression;

use std::io::{self, Read, Write};
use thermidor_fuzz::seed;

/// The import too reads no further than the largest message.
const READ_MAX: u64 = 1 << 20;

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    let _may_be_refused = unpack(input);
});

fn unpack(file: &[u8]) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    compression::unpacked(file)?.take(READ_MAX).read_to_end(&mut text)?;
    Ok(text)
}

fn seeds() {
    let message = format!("Subject: a\n\n{}", "Bonjour, Marie.\n".repeat(20)).into_bytes();

    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    let mut xz = lzma_rust2::XzWriter::new(Vec::new(), lzma_rust2::XzOptions::with_preset(0)).unwrap();
    for writer in [&mut gzip as &mut dyn Write, &mut bzip2, &mut xz] {
        writer.write_all(&message).unwrap();
    }
    let zstd = ruzstd::encoding::compress_to_vec(&message[..], ruzstd::encoding::CompressionLevel::Fastest);
    let block = lz4_flex::block::compress(&message);
    let lengths = [1 << 16, block.len() as u32].map(u32::to_be_bytes);
    let lz4 = [b"Dovecot-LZ4\x0d\x2a\x9b\xc5", lengths.as_flattened(), &block].concat();

    for file in [gzip.finish().unwrap(), bzip2.finish().unwrap(), xz.finish().unwrap(), zstd, lz4] {
        assert_eq!(unpack(&file).unwrap(), message);
        seed(&[file.repeat(2)]);
        seed(&[file]);
    }
}
