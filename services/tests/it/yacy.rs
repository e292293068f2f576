//! The YaCy recipe with the stand-in, which implements YaCy's documented endpoints: a file under DATA persists, a slow
//! stop gets its time, a kill does not wait.

use crate::engine::AsService as _;
use crate::engine::{TIMEOUT, TestEngine, name};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use thermidor_model::VolumeName;
use thermidor_model::spec::{EnvValue, HeatClass, RecipeSpec, SecretName, ServiceSpec, YacySpec};
use thermidor_model::telemetry::Readiness;
use thermidor_model::testing::{mount, plain_service};
use thermidor_services::docker::ContainerSpec;
use thermidor_services::recipe::{ResolveInputs, VolumePlace, resolve, yacy};
use thermidor_services::yacy_admin::{YacyAdmin, md5_hex};

fn plan(fixture: &TestEngine, stop_s: u64, password: Option<&str>) -> ContainerSpec {
    plan_with(fixture, stop_s, password, YacySpec { network: "intranet".into(), ..YacySpec::default() })
}

fn plan_with(fixture: &TestEngine, stop_s: u64, password: Option<&str>, settings: YacySpec) -> ContainerSpec {
    let volume = VolumeName::new("index").unwrap();
    let place = VolumePlace { folder: fixture.folder("volume"), mountpoint: None };
    let environment = BTreeMap::from([("STANDIN_STOP_S".to_owned(), EnvValue::Plain(stop_s.to_string()))]);
    let secret = password.map(|_| SecretName("search".into()));
    let settings = YacySpec { password: secret, ..settings };

    let spec = ServiceSpec {
        recipe: Some(RecipeSpec::Yacy(settings)),
        image: Some(yacy::STAND_IN.into()),
        environment,
        volumes: vec![mount(volume.clone(), yacy::DATA)],
        heat: HeatClass::Elastic,
        ..plain_service()
    };

    let inputs = ResolveInputs {
        volumes: &BTreeMap::from([(volume, place)]),
        config: &fixture.folder("config"),
        run: std::path::Path::new("/r"),
        program: std::path::Path::new("/p"),
        secret: &|_| password.map(str::to_owned),
        context: &|_| None,
    };
    resolve(&name("search"), &spec, &inputs).unwrap()
}

/// Starts YaCy and waits until the recipe's own probe succeeds.
async fn start(fixture: &TestEngine, epoch: u64) -> IpAddr {
    let search = name("search");
    let found = fixture.engine.start_service(&search, epoch).await.unwrap();

    let begun = Instant::now();
    loop {
        let probed = yacy::probe(yacy::HTTP).run(&search, found.address.unwrap(), &fixture.engine).await;
        if probed.healthy == Some(true) {
            return found.address.unwrap();
        }
        assert!(begun.elapsed() < TIMEOUT, "{probed}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn yacy_keeps_its_data_after_a_slow_stop_and_a_kill() {
    let fixture = TestEngine::set_up().await;
    let search = name("search");
    let plan = plan(&fixture, 12, None);
    assert_eq!(plan.stop_grace_s, 60);
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
    start(&fixture, 1).await;

    // The stop takes longer than Docker's default of 10 s.
    fixture.engine.stop(&search, Duration::from_secs(plan.stop_grace_s)).await.unwrap();
    assert_eq!(fixture.engine.find(&search).await.unwrap().unwrap().exit_code, Some(0));
    let index =
        || std::fs::read_to_string(fixture.folder("volume").join("INDEX/intranet/standin.txt")).unwrap();
    assert_eq!(index(), "# started\n# stopped in order\n");

    start(&fixture, 2).await;
    fixture.engine.kill(&search).await.unwrap();
    fixture.until(&search, "killed", |found| found.exit_code == Some(137)).await;

    fixture.engine.remove(&search).await.unwrap();
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
    start(&fixture, 3).await;
    assert_eq!(index(), "# started\n# stopped in order\n# started\n# started\n");
}

/// Whether a password gives access to the administration.
async fn accepts_password(ip: IpAddr, password: &str) -> bool {
    let realm = include_str!("../../yacy-standin/yacy.init")
        .lines()
        .find_map(|line| line.strip_prefix("adminRealm="));
    let digest = md5_hex(&format!("admin:{}:{password}", realm.unwrap()));
    let admin = YacyAdmin { address: (ip, yacy::HTTP).into(), user: "admin".into(), digest };
    admin.get("/ConfigAccounts_p.html").await.is_ok()
}

#[tokio::test]
async fn yacy_accepts_only_its_own_password_and_not_the_default() {
    let fixture = TestEngine::set_up().await;
    const KNOWN: &str = "yacy";
    const OWN: &str = "o'hara & \\1/%s";
    let search = name("search");
    let settings = fixture.folder("volume").join("SETTINGS/yacy.conf");
    let mut epoch = 0;

    let mut serve = async |password: Option<&'static str>| {
        epoch += 1;
        fixture.engine.remove(&search).await.unwrap();
        assert_eq!(fixture.engine.prepare_service(&plan(&fixture, 0, password)).await, Readiness::Ready);
        start(&fixture, epoch).await
    };

    assert!(!accepts_password(serve(None).await, KNOWN).await, "a new one");
    let kept = std::fs::read_to_string(&settings).unwrap();

    // The settings have the default password, as in a container that an earlier version started.
    let line = kept.lines().find(|line| line.starts_with("adminAccountBase64MD5=")).unwrap();
    let known = kept.replace(line, "adminAccountBase64MD5=MD5:8cffbc0d66567a0987a4aba1ec46d63c");
    std::fs::write(&settings, &known).unwrap();
    assert!(!accepts_password(serve(None).await, KNOWN).await, "one that is there");

    let ip = serve(Some(OWN)).await;
    assert!(accepts_password(ip, OWN).await && !accepts_password(ip, KNOWN).await);
    let ip = serve(None).await;
    assert!(accepts_password(ip, OWN).await, "what somebody has set stays");
}

#[tokio::test]
async fn what_a_person_sets_in_yacy_stays_unless_home_yaml_says_otherwise() {
    let fixture = TestEngine::set_up().await;
    let search = name("search");
    let mut epoch = 0;

    let mut serve = async |settings: YacySpec| {
        epoch += 1;
        fixture.engine.remove(&search).await.unwrap();
        assert_eq!(
            fixture.engine.prepare_service(&plan_with(&fixture, 0, None, settings)).await,
            Readiness::Ready
        );
        // The port is wrong, as after a change in home.yaml. The container's own port counts.
        YacyAdmin::of(&fixture.engine, &search, (start(&fixture, epoch).await, yacy::HTTP + 1).into())
            .await
            .unwrap()
    };

    let assert_settings = |lines: &[&str]| {
        let kept = std::fs::read_to_string(fixture.folder("volume").join("SETTINGS/yacy.conf")).unwrap();
        lines.iter().for_each(|line| assert!(kept.lines().any(|it| it == *line), "{line} in {kept}"));
    };
    let assert_heap = async |admin: &YacyAdmin, mib: u64| {
        assert!(admin.get("/api/status_p.xml").await.unwrap().contains(&format!("<max>{}<", mib << 20)));
    };

    let admin = serve(YacySpec { heap_mib: 900, contributes: Some(60), ..YacySpec::default() }).await;
    assert_heap(&admin, 900).await;
    assert_settings(&[
        "crawlResponse=true",
        "autocrawl=true",
        "50_localcrawl_busysleep=2000",
        "remotesearch.maxload.solr=1000.0",
    ]);

    const INTRANET: &str = "network.unit.definition=defaults/yacy.network.intranet.unit";
    for setting in [INTRANET, "javastart_Xmx=Xmx1500m"] {
        admin
            .get(&format!("/ConfigProperties_p.html?key={}", setting.replace('=', "&value=")))
            .await
            .unwrap();
    }

    assert_heap(&serve(YacySpec::default()).await, 1500).await;
    assert_settings(&[
        INTRANET,
        "crawlResponse=false",
        "autocrawl=false",
        "50_localcrawl_busysleep=10",
        "50_localcrawl_loadprereq=1000.0",
    ]);

    assert_heap(&serve(YacySpec { names_defaults: [true; 2], ..YacySpec::default() }).await, 600).await;
    assert_settings(&[&INTRANET.replace("intranet", "freeworld")]);
}

#[tokio::test]
async fn a_new_yacy_joins_the_public_network_only_on_request_and_an_existing_one_stays_there() {
    let fixture = TestEngine::set_up().await;
    let search = name("search");
    let mut epoch = 0;
    let file = fixture.folder("volume").join("SETTINGS/yacy.conf");

    let mut runs_in = async |settings: YacySpec, network: &str| {
        epoch += 1;
        assert_eq!(
            fixture.engine.prepare_service(&plan_with(&fixture, 0, None, settings)).await,
            Readiness::Ready
        );
        start(&fixture, epoch).await;
        fixture.engine.remove(&search).await.unwrap();
        let kept = std::fs::read_to_string(&file).unwrap();
        assert!(kept.contains(&format!("=defaults/yacy.network.{network}.unit")), "{network} in {kept}");
    };
    let contributing = YacySpec { contributes: Some(60), ..YacySpec::default() };

    runs_in(YacySpec::default(), "webportal").await;
    runs_in(YacySpec::default(), "webportal").await;
    runs_in(contributing.clone(), "freeworld").await;
    runs_in(YacySpec::default(), "freeworld").await;

    std::fs::remove_file(&file).unwrap();
    runs_in(contributing, "freeworld").await;
}
