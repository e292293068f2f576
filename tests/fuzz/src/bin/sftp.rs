//! A packet of an SFTP server, read as each response that a place expects.

#![no_main]
#![allow(dead_code, reason = "only the readers of the product's modules are called")]

#[path = "../../../../backup/src/place"]
mod place {
    pub mod error;
    #[path = "sftp/packet.rs"]
    mod packet;

    use error::PlaceError;
    use packet::{Operation, Request, SftpResponse};

    fn response(input: &[u8]) -> Result<SftpResponse, PlaceError> {
        SftpResponse::parse(input.to_vec().into())?.checked()?.ok_or(PlaceError::NotFound)
    }

    pub fn read_size(input: &[u8]) -> Result<Option<u64>, PlaceError> {
        Ok(response(input)?.attributes()?.size)
    }

    pub fn read_folder(input: &[u8]) -> Result<(), PlaceError> {
        let mut response = response(input)?;
        for _ in 0..response.u32()? {
            let name = response.string()?;
            let line_of_ls = response.string()?;
            assert!(name.len() + line_of_ls.len() < input.len());
            response.attributes()?;
        }
        Ok(())
    }

    /// Returns a list of a folder, a file's attributes, and a status. Responses have the same fields as requests.
    pub fn packets() -> [Vec<u8>; 3] {
        const ALL_ATTRIBUTES: u32 = 0x8000_000f;
        let with_attributes = |fields: Request| {
            fields.u32(ALL_ATTRIBUTES).u64(7).u64(0).u32(0o100_644).u64(0).u32(1).string("a@b").string("c")
        };
        let fields = || Request::new(Operation::Stat);

        let list = with_attributes(fields().u32(1).string("name").string("-rw-r--r-- name"));
        [(104, list), (105, with_attributes(fields())), (101, fields().u32(2))].map(|(kind, fields)| {
            let mut packet = fields.into_packet(1).split_off(4);
            packet[0] = kind;
            packet
        })
    }
}

use thermidor_fuzz::seed;

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    let _may_be_refused = (place::read_size(input), place::read_folder(input));
});

fn seeds() {
    let [list, attributes, status] = place::packets();
    assert_eq!(place::read_folder(&list), Ok(()));
    assert_eq!(place::read_size(&attributes), Ok(Some(7)));
    for packet in [list, attributes, status] {
        seed(&[packet]);
    }
}
