//! Pins the names and bytes of the calls between members, because released versions run in one home with this one.

use super::auto_update::ListPackages;
use super::handlers;
use super::updates::{FetchImages, PreparedQuestion};
use super::upgrade::UpgradeCall;
use bytes::Bytes;
use std::sync::Arc;
use thermidor_friends::backups::{BackupRequest, HoldRequest};
use thermidor_friends::friends::ShowVault;
use thermidor_friends::restores::ShowProgress;
use thermidor_heat::energy::ShowLedger;
use thermidor_heat::heater_watch::ShowHeaters;
use thermidor_mail::ToolRequest;
use thermidor_radiator::apps::app_files::EncodedCopyRequest;
use thermidor_radiator::images::build_contexts::{HoldContext, ReadContext};
use thermidor_radiator::images::image_handover::{ExportImage, HasImage, NextPiece};
use thermidor_radiator::leader::{RemoveMember, ShowView};
use thermidor_radiator::member_call::{Body, MemberCall};
use thermidor_radiator::service_logs::LogRequest;
use thermidor_radiator::volumes::failed_volume::ReplicaQuery;
use thermidor_radiator::volumes::scrub::BeginCheck;
use thermidor_radiator::volumes::snapshots::SnapshotRequest;
use thermidor_radiator::volumes::trim::TrimVolume;
use thermidor_radiator::volumes::write_back::WriteBack;

#[track_caller]
fn assert_kept<B: Body>(bytes: &'static str) {
    assert_eq!(B::from_bytes(Bytes::from(bytes)).unwrap().to_bytes().unwrap(), bytes);
}

/// Checks that a request and its answers are read, and written again as the same bytes.
#[track_caller]
fn assert_call<C: MemberCall>(name: &str, request: &'static str, answers: &[&'static str]) {
    assert_eq!(C::NAME, name);
    assert_kept::<C>(request);
    for answer in answers {
        assert_kept::<C::Answer>(answer);
    }
}

#[test]
fn every_call_of_released_versions_has_a_handler() {
    let released = "app-data backup backup-hold build-context check check-image energy heaters history image lease leave logs \
        mail-tool packages report restore sensors snapshot trim update-images upgrade vault view write-back";
    let handlers = handlers(&Arc::default());
    for name in released.split(' ') {
        assert!(handlers.contains_key(name), "{name}");
    }
}

#[test]
fn calls_travel_as_in_released_versions() {
    assert_call::<RemoveMember>("leave", "3", &[""]);
    assert_call::<ShowView>("view", "", &[]);
    assert_call::<ShowLedger>("energy", "", &[]);
    assert_call::<ShowHeaters>("heaters", "", &[]);
    assert_call::<BackupRequest>("backup", r#""Running""#, &[r#"{"now_ms":1,"running":[],"ended":[]}"#]);
    assert_call::<HoldRequest>("backup-hold", r#"{"End":{"service":"mail","claim":7}}"#, &[""]);
    assert_call::<ShowProgress>("restore", "time-left", &[r#"{"mail":[1,2]}"#, r#"{"mail":[1,2,null]}"#]);
    assert_call::<ShowVault>("vault", r#""vault""#, &[]);
    assert_call::<UpgradeCall>("upgrade", "\"inspect\"\n", &[r#"{"later":1}"#]);
    assert_call::<UpgradeCall>("upgrade", "{\"receive\":{\"file\":\"/a\",\"offset\":0}}\n!<arch>\n", &["8"]);
    assert_call::<ReadContext>("build-context", r#"{"part":{"hash":"ab","offset":0}}"#, &["any bytes"]);
    assert_call::<HoldContext>("build-context", r#"{"hold":{"hash":"ab"}}"#, &[""]);
    assert_call::<EncodedCopyRequest>("app-data", "any bytes", &["any bytes"]);
    let has = r#"{"has":{"image":{"name":"a:1","platform":null},"architecture":"x86_64"}}"#;
    assert_call::<HasImage>("image", has, &[r#""downloading""#]);
    assert_call::<ExportImage>("image", r#"{"export":{"id":"ab","ticket":7}}"#, &[""]);
    assert_call::<NextPiece>("image", r#"{"piece":{"ticket":7}}"#, &["any bytes"]);
    assert_call::<ListPackages>("packages", "mail", &["Package: dovecot\n"]);
    assert_call::<FetchImages>("update-images", "7", &[r#""Busy""#, r#"{"Failed":"why"}"#]);
    assert_call::<PreparedQuestion>(
        "update-images",
        r#"{"service":"app","versions":{}}"#,
        &["null", r#""why""#],
    );
    let tool = r#"{"service":"mail","tool":"ListQueue"}"#;
    assert_call::<ToolRequest>("mail-tool", tool, &[r#"{"Ok":"printed"}"#, r#"{"Err":"why"}"#]);
    let logs = r#"{"service":"mail","tail":5,"after":null}"#;
    assert_call::<LogRequest>("logs", logs, &[r#"[{"at":"noon","text":"hello"}]"#]);
    assert_call::<TrimVolume>("trim", r#""box""#, &["4096"]);
    assert_call::<BeginCheck>("check", r#""box""#, &["2"]);
    assert_call::<ReplicaQuery>("check-image", r#"["box",null]"#, &[]);
    let snapshot = r#"{"volume":"box","order":"list"}"#;
    assert_call::<SnapshotRequest>("snapshot", snapshot, &[r#"{"snapshots":[],"mount":null}"#]);
    assert_call::<WriteBack>("write-back", "box", &[""]);
}
