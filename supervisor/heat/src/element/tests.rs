//! Plugs that follow, fail and are replaced.

use super::{Element, ElementState, ForeignPlug, Plug, Switch, drive};
use crate::mqtt::{Broker, Message};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::ticks::within;
use thermidor_model::spec::{ElementSpec, SecretName, SwitchSpec};
use thermidor_testing::mosquitto::Mosquitto;
use thermidor_testing::{eventually, http_device};
use tokio::sync::{mpsc, watch};

fn open(_: &SecretName) -> anyhow::Result<String> {
    Ok("key\n".into())
}

fn declared(switch: SwitchSpec) -> ElementSpec {
    ElementSpec { power_w: 1000.0, switch, lacks_timer: false, reports: None }
}

/// Declares an element whose commands append its name and each state to a file.
fn logging_element(log: &Path, name: &str) -> ElementSpec {
    let argv = |state: &str| {
        vec!["sh".to_owned(), "-c".to_owned(), format!("echo {name}-{state} >> {}", log.display())]
    };
    declared(SwitchSpec::Command { on: argv("on"), off: argv("off") })
}

fn read_log(log: &Path) -> String {
    std::fs::read_to_string(log).unwrap_or_default().trim().replace('\n', " ")
}

async fn switch_on(element: &Element) {
    eventually("it is on", || {
        element.set(true);
        element.state().on
    })
    .await;
}

#[tokio::test]
async fn an_element_is_off_at_first_before_another_is_used_and_when_it_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let mut element = Element::default();
    for name in ["a", "a", "b"] {
        element.follow(Some(&logging_element(&log, name)), None, open);
        switch_on(&element).await;
    }

    drop(element);
    eventually("each state was sent once", || read_log(&log) == "a-off a-on a-off b-off b-on b-off").await;
}

#[tokio::test]
async fn closing_waits_until_the_element_is_off() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let mut element = Element::default();
    element.follow(Some(&logging_element(&log, "a")), None, open);
    switch_on(&element).await;
    element.close().await;
    assert_eq!(read_log(&log), "a-off a-on a-off");
}

#[tokio::test]
async fn a_replaced_element_that_fails_is_reported_and_holds_the_new_one_back_until_it_is_off() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("a");
    let log = dir.path().join("log");
    std::fs::create_dir(&folder).unwrap();
    let mut element = Element::default();
    element.follow(Some(&logging_element(&folder.join("log"), "a")), None, open);
    switch_on(&element).await;

    std::fs::remove_dir_all(&folder).unwrap();
    element.follow(Some(&logging_element(&log, "b")), None, open);
    eventually("the new one is off", || {
        element.set(true);
        read_log(&log) == "b-off"
    })
    .await;

    let ElementState { on, maybe_on, error: trouble } = element.state();
    let error = trouble.unwrap();
    assert!(!on && maybe_on && error.contains("declared before"), "{error}");
    assert!(error.ends_with("the new element stays off meanwhile, for 10 minutes at most"), "{error}");

    std::fs::create_dir(&folder).unwrap();
    switch_on(&element).await;
    assert_eq!(read_log(&folder.join("log")), "a-off");
}

#[tokio::test]
async fn a_mistyped_element_is_not_on_and_does_not_hold_its_correction_back() {
    let dir = tempfile::tempdir().unwrap();
    for (on, off) in
        [("/no/plgu", "/no/plgu"), ("/no/plgu", "true"), ("true", "/no/plgu"), ("false", "false")]
    {
        let mistyped = declared(SwitchSpec::Command { on: vec![on.into()], off: vec![off.into()] });
        let mut element = Element::default();
        element.follow(Some(&mistyped), None, open);
        element.set(true);
        eventually("it has failed", || element.state().error.is_some()).await;
        assert!(!element.state().maybe_on, "{on}, {off}");

        element.follow(Some(&logging_element(&dir.path().join("log"), "a")), None, open);
        switch_on(&element).await;
        element.close().await;
    }
}

#[tokio::test]
async fn an_element_goes_off_when_nobody_asks_for_it_any_more() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let plug = Plug::new(Switch::of(&logging_element(&log, "a").switch, None, open).unwrap());
    let (on_until, requests) = watch::channel(None);
    let (state_sender, state) = watch::channel(ElementState::default());
    tokio::spawn(drive(plug, requests, state_sender));

    eventually("it is on", || {
        on_until.send_replace(Some(within(Duration::from_millis(500))));
        state.borrow().on
    })
    .await;

    eventually("it is off", || *state.borrow() == ElementState::default()).await;
    assert!(read_log(&log).ends_with("a-on a-off"));
}

#[tokio::test]
async fn a_plug_that_refuses_is_not_on_and_its_url_is_in_no_trouble() {
    let requests = Arc::new(Mutex::new(Vec::<String>::new()));
    let seen = requests.clone();
    let url = http_device(move |request| {
        seen.lock().push(request.to_owned());
        let status = if request.starts_with("POST /on") { "500 Oops" } else { "200 OK" };
        Some((status.into(), String::new()))
    })
    .await;

    let spec = declared(SwitchSpec::Http {
        on: format!("{url}/on?password=hidden"),
        off: format!("{url}/off"),
        body: Some(r#"{"entity_id":"switch.heater"}"#.into()),
        token: Some(SecretName("ha".into())),
    });

    let mut element = Element::default();
    element.follow(Some(&spec), None, |_| anyhow::bail!("no such secret"));
    assert_eq!(element.state().error.unwrap(), "can't switch the element: no such secret");

    element.follow(Some(&spec), None, open);
    element.set(true);
    eventually("it has failed", || element.state().error.is_some()).await;
    let ElementState { on, maybe_on, error: trouble } = element.state();
    let error = trouble.unwrap();
    assert!(
        !on && maybe_on && error.contains("may be on") && error.contains("500") && !error.contains("hidden"),
        "{error}"
    );

    element.set(false);
    eventually("it is off", || element.state() == ElementState::default()).await;

    let piped = serde_json::to_string(element.switch().unwrap()).unwrap();
    element.close().await;
    requests.lock().clear();
    serde_json::from_str::<Switch>(&piped).unwrap().switch_off().await.unwrap();
    let request = requests.lock().concat();
    assert!(
        request.starts_with("POST /off ") && request.contains("authorization: Bearer key\r\n"),
        "{request}"
    );
    assert!(request.ends_with(r#"{"entity_id":"switch.heater"}"#), "{request}");
}

#[tokio::test]
async fn a_command_s_arguments_are_in_no_trouble() {
    let argv = vec!["false".to_owned(), "sesame".to_owned()];
    let mut element = Element::default();
    element.follow(Some(&declared(SwitchSpec::Command { on: argv.clone(), off: argv })), None, open);
    eventually("it has failed", || element.state().error.is_some()).await;
    let error = element.state().error.unwrap();
    assert!(error.contains("`false` ended with") && !error.contains("sesame"), "{error}");
}

#[tokio::test]
async fn a_plug_that_rejects_the_request_is_known_to_be_off() {
    let url = http_device(|request| {
        let status = if request.starts_with("GET /on") { "401 Unauthorized" } else { "200 OK" };
        Some((status.into(), String::new()))
    })
    .await;

    let spec = declared(SwitchSpec::Http {
        on: format!("{url}/on"),
        off: format!("{url}/off"),
        body: None,
        token: None,
    });

    let mut element = Element::default();
    element.follow(Some(&spec), None, open);
    element.set(true);
    eventually("it has failed", || element.state().error.is_some()).await;
    assert!(!element.state().maybe_on, "{:?}", element.state());
}

async fn expect(commands: &mut mpsc::Receiver<Message>, payload: &str) {
    let command = tokio::time::timeout(Duration::from_secs(30), commands.recv()).await.unwrap().unwrap();
    assert!(command.payload == payload && !command.retained, "{command:?} instead of {payload}");
}

async fn connect_plug(server: &Mosquitto) -> (Broker, mpsc::Receiver<Message>) {
    let plug = Broker::connect(crate::mqtt::Login::at(server), "plug", None);
    let commands = plug.subscribe("cmnd/plug/POWER");
    plug.deliver("ready", "", false).await.unwrap();
    (plug, commands)
}

#[tokio::test]
async fn mosquitto_s_plug_follows_after_an_outage_and_goes_off_by_the_will() {
    let mut server = Mosquitto::on_loopback(None).unwrap();
    let (plug, mut commands) = connect_plug(&server).await;
    let spec =
        declared(SwitchSpec::Mqtt { topic: "cmnd/plug/POWER".into(), on: "ON".into(), off: "OFF".into() });
    let mut element = Element::default();
    element.follow(Some(&spec), Some(&server.spec()), open);

    element.set(true);
    expect(&mut commands, "OFF").await;
    expect(&mut commands, "ON").await;
    eventually("it is on", || element.state().on).await;

    drop(plug);
    server.kill().unwrap();
    eventually("it has failed", || element.state().error.is_some()).await;
    assert!(!element.state().on && element.state().maybe_on);

    server.restart().unwrap();
    switch_on(&element).await;

    // Nothing is retained, and a task that ends without its last `off` leaves the will.
    let (_plug, mut commands) = connect_plug(&server).await;
    element.task.as_ref().unwrap().abort();
    expect(&mut commands, "OFF").await;
}

#[tokio::test]
async fn mosquitto_s_foreign_plug_gets_off_also_if_it_connects_late_but_not_after_an_on() {
    let server = Mosquitto::on_loopback(None).unwrap();
    let topic = "cmnd/plug/POWER";
    let login = crate::mqtt::Login::at(&server);
    let switch = Switch::Mqtt { login, topic: topic.into(), on: "ON".into(), off: "OFF".into() };
    let repeating = tokio::spawn(ForeignPlug::switch_off(switch).await.unwrap().repeat_if_unconfirmed());

    let (plug, mut commands) = connect_plug(&server).await;
    expect(&mut commands, "OFF").await;

    plug.deliver(topic, "ON", false).await.unwrap();
    eventually("the repetitions have ended", || repeating.is_finished()).await;
    repeating.await.unwrap();
}
