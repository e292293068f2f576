//! What the two ends of a gateway's line read: the greeting, the frames, and a client's PROXY header.

#![no_main]
#![allow(dead_code, reason = "only the readers of the product's modules are called")]

#[path = "../../../../services/gateway/src/frames.rs"]
mod frames;
#[path = "../../../../services/gateway/src/proxy_header.rs"]
mod proxy_header;
#[path = "../../../../transport/src/greeting.rs"]
mod transport;

use frames::{Arrival, FromGateway, FromHome, Standing};
use thermidor_fuzz::{RUNTIME, seed};
use thermidor_model::gateway::Passage;
use transport::framed;

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    RUNTIME.block_on(read(input));
    // Few mutations leave a frame's length right.
    if let Some(text) = input.get(2..) {
        RUNTIME.block_on(read(&[&(text.len() as u16).to_be_bytes(), text].concat()));
    }
});

async fn read(input: &[u8]) {
    let [mut greeting, mut header, mut from_home, mut from_gateway] = [input; 4];
    let _may_be_refused =
        (transport::read_greeting(&mut greeting).await, proxy_header::read(&mut header).await);
    while frames::read::<FromHome>(&mut from_home).await.is_ok() {}
    while frames::read::<FromGateway>(&mut from_gateway).await.is_ok() {}
}

fn seeds() {
    let client: std::net::SocketAddr = "[2001:db8::1]:4000".parse().unwrap();
    for frame in [
        framed(&FromHome::Idle(Standing { accepts: [25, 443].into(), ..Standing::default() })),
        framed(&FromHome::Send(client.ip())),
        framed(&FromHome::Ready),
        framed(&FromGateway::Offer(Passage { ports: [25].into(), sends_a_day: 500 })),
        framed(&FromGateway::Client(Arrival { port: 25, client: Some(client) })),
        framed(&FromGateway::Refused("no".into())),
        framed(&FromGateway::Go),
    ] {
        seed(&[frame.unwrap()]);
    }
    let home = thermidor_model::name::HomeName::new("bob").unwrap();
    let mut greeting = Vec::new();
    let welcome = transport::Welcome { vault: home.clone(), home, generation: 1, read_only: false };
    RUNTIME.block_on(transport::welcome(&mut greeting, welcome)).unwrap();
    seed(&[greeting]);
    for family in [[0x11, 0, 12], [0x21, 0, 36]] {
        seed(&[[b"\r\n\r\n\0\r\nQUIT\n\x21".as_slice(), &family, &[1; 36]].concat()]);
    }
}
