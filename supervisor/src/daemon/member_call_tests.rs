//! Pins the only call that members of different versions make to one another.

use super::member_calls;
use super::upgrade::UpgradeCall;
use std::sync::Arc;
use thermidor_radiator::member_call::{Body, MemberCall};

#[track_caller]
fn assert_round_trip<B: Body>(bytes: &'static str) {
    assert_eq!(B::from_bytes(bytes.into()).unwrap().to_bytes().unwrap(), bytes);
}

#[test]
fn the_steps_of_an_upgrade_travel_as_in_released_versions() {
    assert_eq!(UpgradeCall::NAME, "upgrade");
    assert!(member_calls::handlers(&Arc::default()).contains_key(UpgradeCall::NAME));
    assert_round_trip::<UpgradeCall>("\"inspect\"\n");
    assert_round_trip::<UpgradeCall>("{\"receive\":{\"file\":\"/a\",\"offset\":0}}\n!<arch>\n");
    assert_round_trip::<<UpgradeCall as MemberCall>::Response>(r#"{"later":1}"#);
}
