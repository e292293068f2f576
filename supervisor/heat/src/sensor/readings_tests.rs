//! A radiator's sensors as they respond, fail, are slow, and return old readings.

use super::device_tests::device;
use super::external::RESPONSE_BYTES_MAX;
use super::readings::{Readings, Sensors};
use crate::mqtt::MESSAGE_MAX;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;
use thermidor_host::clock::unix_ms;
use thermidor_model::heat::Prices;
use thermidor_model::spec::{
    EnvValue, Heats, HomeHeating, PriceSpec, RadiatorHeating, RadiatorSpec, SecretName, SensorSpec,
};
use thermidor_testing::mosquitto::Mosquitto;
use thermidor_testing::{eventually, http_device};

struct SensedRadiator {
    sensors: Sensors,
    home: HomeHeating,
    spec: RadiatorSpec,
    /// The value of every secret.
    secret: &'static str,
    makes_heat: bool,
    sysfs: TempDir,
}

impl SensedRadiator {
    fn new(sensor: Option<SensorSpec>) -> Self {
        let sysfs = tempfile::tempdir().unwrap();
        let heating = RadiatorHeating::default();
        Self {
            sensors: Sensors::new(sysfs.path().to_owned()),
            home: HomeHeating::default(),
            spec: RadiatorSpec { heats: Heats::Room, power_w: 100.0, sensor, comfort: None, heating },
            secret: "right\n",
            makes_heat: false,
            sysfs,
        }
    }

    async fn read(&mut self) -> Readings {
        let secret = self.secret;
        self.sensors.read(&self.home, &self.spec, self.makes_heat, |_| Ok(secret.to_owned())).await
    }

    async fn until(&mut self, condition: impl Fn(&Readings) -> bool) -> Readings {
        let until = Instant::now() + Duration::from_secs(30);
        loop {
            let readings = self.read().await;
            if condition(&readings) {
                return readings;
            }
            assert!(Instant::now() < until, "{readings:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn wait_for_problem(&mut self, text: &str) -> Readings {
        self.until(|readings| {
            readings.problems.iter().any(|trouble| trouble.diagnosis.to_string().contains(text))
        })
        .await
    }

    async fn temperature(&mut self, celsius: f64) -> Readings {
        self.until(|readings| readings.temperature_c == Some(celsius)).await
    }
}

fn file(path: &Path) -> SensorSpec {
    SensorSpec::File { path: path.display().to_string(), stale_s: 60 }
}

fn command(argv: &[&str]) -> SensorSpec {
    SensorSpec::Command { argv: argv.iter().map(|word| word.to_string()).collect(), stale_s: 60 }
}

fn http(url: String) -> SensorSpec {
    SensorSpec::Http { url, path: String::new(), stale_s: 60, token: None, headers: BTreeMap::new() }
}

fn topic(topic: &str, stale_s: u64) -> SensorSpec {
    SensorSpec::Mqtt { topic: topic.into(), path: String::new(), stale_s }
}

async fn serve_response(status: &str, body: &str) -> String {
    let response = (status.to_owned(), body.to_owned());
    http_device(move |_| Some(response.clone())).await
}

#[tokio::test]
async fn nothing_runs_that_is_not_declared() {
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let mut radiator = SensedRadiator::new(None);
    assert_eq!((radiator.read().await, tasks()), (Readings::default(), 0));

    radiator.home.outdoor = Some(file(Path::new("/no/such/file")));
    radiator.wait_for_problem("`outdoor`: can't read /no/such/file").await;
    radiator.home.outdoor = None;
    assert_eq!(radiator.read().await, Readings::default());
    eventually("its task has ended", || tasks() == 0).await;
}

#[tokio::test]
async fn a_file_is_read_until_it_is_stale() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("salon");
    let date = |time| fs::File::options().write(true).open(&path).unwrap().set_modified(time).unwrap();
    fs::write(&path, "19.5 C\n").unwrap();
    let mut radiator = SensedRadiator::new(Some(file(&path)));
    radiator.temperature(19.5).await;

    date(SystemTime::now() - Duration::from_secs(90));
    assert_eq!(radiator.wait_for_problem("expired after 60 s").await.temperature_c, None);
    date(SystemTime::now() + Duration::from_secs(3600));
    assert!(radiator.temperature(19.5).await.problems.is_empty());

    fs::write(&path, "1".repeat(RESPONSE_BYTES_MAX + 1)).unwrap();
    assert_eq!(radiator.wait_for_problem("longer than").await.temperature_c, Some(19.5));
}

#[tokio::test]
async fn a_command_or_a_url_gives_the_number_or_says_what_is_wrong() {
    SensedRadiator::new(Some(command(&["echo", "21.25"]))).temperature(21.25).await;
    SensedRadiator::new(Some(http(serve_response("200 OK", "17.0\n").await))).temperature(17.0).await;

    let old = r#"{"temperature":20,"last_seen":"2021-01-01T00:00:00Z"}"#;
    let frozen = r#"{"entity_id":"sensor.a","state":"20","last_updated":"2021-01-01T00:00:00+00:00"}"#;
    for (sensor, problem) in [
        (command(&["/no/such/program"]), "can't run"),
        (command(&["sh", "-c", "echo no sensor >&2; exit 3"]), "exit status: 3"),
        (command(&["echo", "tepid"]), "did not return a temperature: `tepid` is not a number"),
        (command(&["head", "-c", "100000", "/dev/zero"]), "longer than"),
        (command(&[]), "no program is declared"),
        (http(serve_response("500 Oops", "18.0").await), "can't read"),
        (http(serve_response("garbage", "").await), "can't read"),
        (http(serve_response("200 OK", &"9".repeat(RESPONSE_BYTES_MAX + 1)).await), "longer than"),
        (http(serve_response("200 OK", old).await), "expired after 7200 s"),
        (http(serve_response("200 OK", frozen).await), "it has not changed for 24 h"),
        (topic("salon", 60), "can't ask the sensor: home.yaml has no `mqtt:`"),
    ] {
        assert_eq!(SensedRadiator::new(Some(sensor)).wait_for_problem(problem).await.temperature_c, None);
    }
}

#[tokio::test]
async fn nobody_waits_for_sensors_that_hang_and_they_are_ended() {
    let dir = tempfile::tempdir().unwrap();
    let pid_file = dir.path().join("pid");
    let line = format!("echo $$ > {}; exec sleep 1000", pid_file.display());
    let mut radiator = SensedRadiator::new(Some(command(&["sh", "-c", line.as_str()])));
    radiator.home.outdoor = Some(http(http_device(|_| None).await));
    assert_eq!(radiator.read().await, Readings::default());

    let readings = radiator.until(|readings| readings.problems.len() == 2).await;
    assert!(
        readings
            .problems
            .iter()
            .all(|problem| problem.diagnosis.to_string().contains("did not answer within 5 s")),
        "{readings:?}"
    );

    let stat = format!("/proc/{}/stat", fs::read_to_string(pid_file).unwrap().trim());
    eventually("the command has ended", || !fs::read_to_string(&stat).is_ok_and(|s| !s.contains(") Z ")))
        .await;
}

#[tokio::test]
async fn a_token_is_sent_to_its_server_alone_is_in_no_error_and_counts_when_it_changes() {
    let url = http_device(|request| {
        let has = |line: &str| request.lines().any(|sent| sent == line);
        Some(if ["authorization: Bearer right", "key: right", "unit: C"].into_iter().all(has) {
            ("200 OK".into(), r#"{"state": "19.5"}"#.into())
        } else {
            ("401 Unauthorized".into(), String::new())
        })
    })
    .await;

    let with_login = |url: String| {
        let name = || SecretName("ha".into());
        let headers =
            [("Key".into(), EnvValue::Secret(name())), ("Unit".into(), EnvValue::Plain("C".into()))].into();
        Some(SensorSpec::Http { url, path: "state".into(), stale_s: 60, token: Some(name()), headers })
    };

    let mut radiator = SensedRadiator::new(with_login(url.clone()));
    radiator.secret = "wrong";
    assert!(!radiator.wait_for_problem("401").await.problems[0].diagnosis.to_string().contains("wrong"));

    radiator.secret = "two\nparts";
    assert!(
        !radiator.wait_for_problem("the secret ha must be a single line").await.problems[0]
            .diagnosis
            .to_string()
            .contains("parts")
    );

    radiator.secret = "right\n";
    radiator.temperature(19.5).await;
    radiator.spec.sensor = with_login(serve_response(&format!("302 Found\r\nlocation: {url}"), "").await);
    assert_eq!(radiator.wait_for_problem("it redirects").await.temperature_c, None);
}

#[tokio::test]
async fn a_password_in_a_url_is_in_no_trouble() {
    for status in ["500 Oops", "200 OK"] {
        let url = serve_response(status, "tepid").await;
        let with_password = format!("{}/sesame?password=sesame", url.replace("://", "://ada:sesame@"));
        let readings = SensedRadiator::new(Some(http(with_password))).wait_for_problem(&url).await;
        assert!(!readings.problems[0].diagnosis.to_string().contains("sesame"), "{readings:?}");
    }
}

#[tokio::test]
async fn a_command_s_arguments_are_in_no_trouble() {
    for (argv, text) in [
        (["/no/such/program", "-t", "sesame"], "can't run `/no/such/program`"),
        (["sh", "-c", "exit 3 # sesame"], "`sh` ended with"),
        (["sh", "-c", "echo tepid # sesame"], "sh did not return"),
        (["sh", "-c", "head -c 100000 /dev/zero # sesame"], "the answer of sh is longer"),
    ] {
        let readings = SensedRadiator::new(Some(command(&argv))).wait_for_problem(text).await;
        assert!(!readings.problems[0].diagnosis.to_string().contains("sesame"), "{readings:?}");
    }
}

#[tokio::test]
async fn a_long_list_of_prices_is_asked_for_once_and_outlasts_stale() {
    let now_ms = unix_ms();
    let requests = Arc::new(AtomicUsize::new(0));
    // A slot that begins in the last second of a minute is taken to begin with the next one.
    let first_ms = now_ms - 2000;
    let entry = |hour: u64| {
        format!(r#"{{"start_timestamp":{},"marketprice":250,"unit":"Eur/MWh"}}"#, first_ms + hour * 3_600_000)
    };
    let body = format!("[{}]", (0..2000).map(entry).collect::<Vec<_>>().join(","));
    assert!(body.len() > RESPONSE_BYTES_MAX);

    let counter = requests.clone();
    let url = http_device(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        Some(("200 OK".into(), body.clone()))
    })
    .await;

    let mut radiator = SensedRadiator::new(None);
    let from =
        SensorSpec::Http { url, path: String::new(), stale_s: 1, token: None, headers: BTreeMap::new() };
    radiator.home.energy.price = Some(PriceSpec::Read { from, add: Some(0.125) });
    radiator.until(|readings| readings.prices != Prices::Unknown).await;

    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!(radiator.read().await.prices.at(now_ms, 0), Some(0.375));
    assert_eq!(requests.load(Ordering::Relaxed), 1);

    radiator.home.energy.price = Some(PriceSpec::Read { from: command(&["echo", "0.5"]), add: Some(0.125) });
    radiator.until(|readings| readings.prices.at(0, 0) == Some(0.625)).await;
}

#[tokio::test]
async fn a_doubtful_price_is_refused_until_home_yaml_settles_it_unless_the_home_has_inherited_it() {
    let untaxed = r#"{"price":0.25,"price_incl_vat":0.3}"#;
    let wholesale =
        format!(r#"[{{"start_timestamp":{},"marketprice":250,"unit":"Eur/MWh"}}]"#, unix_ms() - 60_000);
    for (message, add, line) in [
        (untaxed, None, Some("`path: price_incl_vat`")),
        (untaxed, Some(0.25), None),
        (wholesale.as_str(), None, Some("`add: 0.18`")),
        (wholesale.as_str(), Some(0.0), None),
        ("0.25 NOK/kWh", Some(0.5), Some("`factor:`")),
    ] {
        let mut radiator = SensedRadiator::new(None);
        radiator.home.energy.price = Some(PriceSpec::Read { from: command(&["echo", message]), add });
        radiator.sensors.uses_doubted_price = true;
        let price = Some(0.25 + add.unwrap_or(0.0));
        let inherited = radiator.until(|readings| readings.prices.at(unix_ms(), 0) == price).await;
        assert_eq!((inherited.problems.len(), inherited.doubts.len()), (0, usize::from(line.is_some())));

        radiator.sensors.uses_doubted_price = false;
        let new = radiator.read().await;
        assert_eq!(new.prices == Prices::Unknown, line.is_some(), "{message}");
        assert!(line.is_none_or(|line| new.problems[0].diagnosis.to_string().contains(line)), "{new:?}");
    }
}

#[tokio::test]
async fn the_regulator_hears_that_a_temperature_may_be_that_of_a_plug() {
    for (message, is_plug) in [(r#"{"power":900,"temperature":38}"#, true), (r#"{"temperature":38}"#, false)]
    {
        let mut radiator = SensedRadiator::new(Some(command(&["echo", message])));
        let readings = radiator.until(|readings| readings.temperature_c == Some(38.0)).await;
        assert_eq!(readings.may_measure_plug, is_plug);
    }
}

#[tokio::test]
async fn only_the_test_of_a_sensor_shows_what_its_command_wrote_to_standard_error() {
    let mut radiator = SensedRadiator::new(Some(command(&["sh", "-c", "echo sesame >&2; exit 3"])));
    let readings = radiator.until(|readings| !readings.problems.is_empty()).await;
    assert!(!readings.problems[0].diagnosis.to_string().contains("sesame"), "{readings:?}");
    assert_eq!(radiator.sensors.list(&readings, None).tests()[0].message.as_deref(), Some("sesame\n"));
}

#[tokio::test]
async fn the_battery_is_watched_from_the_first_heat_until_it_allows_heat_again() {
    let mut radiator = SensedRadiator::new(Some(SensorSpec::Thermal { zone: "room".into() }));
    let root = radiator.sysfs.path().to_owned();
    device(&root, "thermal/thermal_zone0", &[("type", "room"), ("temp", "18500")]);
    device(&root, "power_supply/BAT0", &[("type", "Battery"), ("status", "Discharging")]);
    assert!(!radiator.temperature(18.5).await.on_battery);

    radiator.makes_heat = true;
    radiator.until(|readings| readings.on_battery).await;
    radiator.makes_heat = false;
    assert!(radiator.read().await.on_battery);

    device(&root, "power_supply/BAT0", &[("status", "Charging")]);
    radiator.until(|readings| !readings.on_battery).await;
}

#[tokio::test]
async fn mosquitto_s_topics_survive_a_wrong_password_garbage_and_its_death() {
    let mut broker = Mosquitto::on_loopback(Some(("thermidor", "right"))).unwrap();
    broker.publish("salon", "\u{1}garbage", true).unwrap();
    broker.publish("outdoor", &"9".repeat(2 * MESSAGE_MAX), true).unwrap();
    broker.publish("case", r#"{"temperature":20,"last_seen":"2021-01-01T00:00:00Z"}"#, true).unwrap();
    broker.publish("window", r#"{"contact":false}"#, true).unwrap();
    let mut radiator = SensedRadiator::new(Some(topic("salon", 600)));
    radiator.home.mqtt = Some(broker.spec());
    radiator.home.outdoor = Some(topic("outdoor", 600));
    radiator.spec.heating.case = Some(topic("case", 600));
    radiator.spec.heating.air.window = Some(topic("window", 1));

    radiator.secret = "wrong";
    radiator.wait_for_problem("refuses the login").await;

    radiator.secret = "right\n";
    let readings = radiator.until(|readings| readings.air.window_open == Some(true)).await;
    let troubles = [
        "the topic salon did not return a temperature: `garbage` is not a number",
        "`outdoor`: the answer of the topic outdoor is longer than 1048576 bytes",
        "`case`: the last reading of the topic case expired after 600 s",
    ];
    assert_eq!(
        readings.problems.iter().map(|trouble| trouble.diagnosis.to_string()).collect::<Vec<_>>(),
        troubles
    );
    assert_eq!(readings.problems[0].sensor, super::SensorRole::Temperature);

    broker.publish("salon", "19.5", false).unwrap();
    assert_eq!(radiator.temperature(19.5).await.problems, readings.problems[1..]);
    for _ in 0..2 {
        broker.publish("salon", "oops", false).unwrap();
    }
    assert_eq!(radiator.wait_for_problem("`oops`").await.temperature_c, Some(19.5));

    broker.kill().unwrap();
    let readings = radiator.wait_for_problem("`air.window`: the MQTT broker at").await;
    assert_eq!((readings.temperature_c, readings.air.window_open), (Some(19.5), None));

    broker.restart().unwrap();
    broker.publish("salon", "21", true).unwrap();
    radiator.temperature(21.0).await;
}

#[tokio::test]
async fn mosquitto_s_retained_message_does_not_become_fresh_with_a_new_connection() {
    let mut broker = Mosquitto::on_loopback(None).unwrap();
    broker.publish("salon", "19.5", true).unwrap();
    let mut radiator = SensedRadiator::new(Some(topic("salon", 2)));
    radiator.home.mqtt = Some(broker.spec());
    radiator.home.outdoor = Some(topic("outdoor", 600));
    radiator.temperature(19.5).await;

    radiator.wait_for_problem("expired after 2 s").await;
    // These block the test's only thread, so the messages are there before the next connection.
    broker.restart().unwrap();
    broker.publish("salon", "19.5", true).unwrap();
    broker.publish("outdoor", "3", true).unwrap();
    assert_eq!(radiator.until(|readings| readings.outdoor_c == Some(3.0)).await.temperature_c, None);
    broker.publish("salon", "19.5", true).unwrap();
    radiator.temperature(19.5).await;
}

#[tokio::test]
async fn mosquitto_s_silent_topic_is_awaited_until_its_stale_has_passed() {
    let broker = Mosquitto::on_loopback(None).unwrap();
    broker.publish("case", r#"{"battery":90}"#, true).unwrap();
    let mut radiator = SensedRadiator::new(Some(topic("salon", 7200)));
    radiator.home.mqtt = Some(broker.spec());
    radiator.home.outdoor = Some(topic("outdoor", 1));
    radiator.spec.heating.case = Some(topic("case", 7200));

    radiator
        .until(|readings| {
            readings
                .awaited
                .iter()
                .any(|problem| problem.diagnosis.to_string().contains("case did not return"))
        })
        .await;

    let readings = radiator.wait_for_problem("`outdoor`: the topic outdoor has had no message").await;
    assert_eq!((readings.problems.len(), readings.awaited.len()), (1, 2), "{readings:?}");
    assert!(
        readings.awaited[0]
            .diagnosis
            .to_string()
            .starts_with("waiting for the first message of the topic salon")
    );

    broker.publish("salon", "19.5", false).unwrap();
    assert_eq!(radiator.temperature(19.5).await.awaited, readings.awaited[1..]);
}

#[tokio::test]
async fn mosquitto_s_topic_with_two_thermometers_is_refused_and_an_absurd_case_counts_as_hot() {
    let broker = Mosquitto::on_loopback(None).unwrap();
    let of_device = |id: &str| format!(r#"{{"ZbReceived":{{"{id}":{{"Temperature":19.5}}}}}}"#);
    broker.publish("bridge", &of_device("0x1"), true).unwrap();
    broker.publish("case", "30", true).unwrap();
    let mut radiator = SensedRadiator::new(Some(topic("bridge", 600)));
    radiator.home.mqtt = Some(broker.spec());
    radiator.spec.heating.case = Some(topic("case", 600));
    radiator.until(|readings| readings.temperature_c.is_some() && readings.case_c.is_some()).await;

    for id in ["0x2", "0x1"] {
        broker.publish("bridge", &of_device(id), false).unwrap();
    }
    radiator.wait_for_problem("`ZbReceived.0x1.Temperature` and `ZbReceived.0x2.Temperature`").await;

    for (message, case_c) in [("327.67", 327.67), ("31", 31.0)] {
        broker.publish("case", message, false).unwrap();
        radiator.until(|readings| readings.case_c == Some(case_c)).await;
    }
}
