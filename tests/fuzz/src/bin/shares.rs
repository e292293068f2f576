//! The shares of a pack as friends return them, one in each part of an input, and the shares of a recovery kit.

#![no_main]
#![allow(dead_code, reason = "only the readers of the product's modules are called")]

#[path = "../../../../backup/src/spread/share.rs"]
mod share;

use bytes::Bytes;
use share::{Cut, Pack};
use thermidor_backup::recovery_kit::{EnteredShares, Friend, Kit, SplitTerms};
use thermidor_backup::spread::coding;
use thermidor_fuzz::{parts, seed};
use thermidor_model::name::HomeName;
use vault::BlobName;

#[path = "../../../../backup/src/vault"]
mod vault {
    mod blob;
    mod request_path;
    pub mod spread_format;
    pub use blob::BlobName;
}

const PACK: &[u8] = b"the content of one small pack";

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    join(input);
    let mut entered = EnteredShares::default();
    if let Ok(text) = str::from_utf8(input) {
        let _may_be_refused = (entered.add(text).map_err(|error| error.to_string()), entered.kit());
    }
});

fn join(input: &[u8]) {
    let Some((cut, _)) = Cut::of_header(input) else { return };
    let block = |file: &[u8]| {
        let (_, number) = Cut::of_header(file)?;
        Some((number, cut.block_of(number, &Bytes::copy_from_slice(file))?))
    };
    let blocks = Vec::from_iter(parts(input).into_iter().filter_map(block));
    if let Some(pack) = Pack::join(BlobName::of(PACK), cut, &blocks) {
        assert_eq!(pack.chunks(0..cut.length).concat(), PACK);
    }
}

fn seeds() {
    for needed in 1..=4 {
        let pack = Pack::new(BlobName::of(PACK), PACK.to_vec(), needed).unwrap();
        seed(&[1, 2, 4, 5, 255].map(|number| <[Bytes; 2]>::from(pack.share(number)).concat()));
    }
    let home = HomeName::new("maison").unwrap();
    let friends = [Friend { home: home.clone(), addresses: vec!["alice.example:7474".into()] }];
    let shares = Kit::generate().unwrap().split(SplitTerms::new(2, 2).unwrap()).unwrap();
    seed(&[Vec::from_iter(shares.iter().map(|share| share.words().join(" "))).join("\n\n")]);
    let page = shares[0].page("Marie", &home, "2027-01-01", &friends).unwrap();
    // The QR code would get most of the mutations.
    seed(&[page.replace(|c: char| !c.is_ascii(), "")]);
}
