//! Drives one secondary by hand, and records what it sends and does.

use crate::primary_fixture::{EPOCH, SIZE, id_of, name};
use thermidor_replication::{
    Frame, Image, Limits, LocalEffect, LocalEvent, Secondary, SecondaryEffect, SecondaryEvent, WIRE_VERSION,
};

pub struct SecondaryFixture {
    pub follower: Secondary,
    /// The handle of the last frame.
    pub handle: u64,
}

impl SecondaryFixture {
    pub fn new(image: Image) -> Self {
        Self { follower: Secondary::start(image, Limits::default()), handle: 0 }
    }

    /// Returns a secondary that has begun a new epoch and its stream, with a device of the usual size.
    pub fn following(image: Image, torn: bool) -> Self {
        let mut replica = Self::new(image);
        replica.hello(1, EPOCH);
        let present = replica.disk(LocalEvent::HeaderSaved);
        assert!(matches!(sent(&present)[..], [Frame::Present { .. }]));
        replica.handle(1, Frame::Begin { torn });
        replica
    }

    pub fn handle(&mut self, session: u64, frame: Frame) -> Vec<SecondaryEffect> {
        self.handle += 1;
        self.follower.handle(0, SecondaryEvent::Frame { session, handle: self.handle, frame })
    }

    pub fn disk(&mut self, event: LocalEvent) -> Vec<SecondaryEffect> {
        self.follower.handle(0, SecondaryEvent::Local(event))
    }

    pub fn hello(&mut self, session: u64, epoch: u64) -> Vec<SecondaryEffect> {
        self.hello_of(session, epoch, SIZE)
    }

    /// Delivers a `Hello` for a device of this size.
    pub fn hello_of(&mut self, session: u64, epoch: u64, size_bytes: u64) -> Vec<SecondaryEffect> {
        let version = WIRE_VERSION;
        let volume = name();
        let replica = id_of(2);
        self.handle(session, Frame::Hello { version, volume, epoch, active: 1, replica, size_bytes })
    }
}

pub fn sent(effects: &[SecondaryEffect]) -> Vec<Frame> {
    let frame = |e: &SecondaryEffect| {
        if let SecondaryEffect::Send { frame, .. } = e { Some(frame.clone()) } else { None }
    };
    effects.iter().filter_map(frame).collect()
}

pub fn local(effects: &[SecondaryEffect]) -> Vec<LocalEffect> {
    let local =
        |e: &SecondaryEffect| if let SecondaryEffect::Local(local) = e { Some(local.clone()) } else { None };
    effects.iter().filter_map(local).collect()
}
