//! The YaCy recipe with the stand-in, which implements YaCy's documented endpoints: a file under DATA persists, a slow
//! stop gets its time, a kill does not wait.

use crate::engine::{PATIENCE, TestEngine, name};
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

fn plan(stage: &TestEngine, stop_s: u64, password: Option<&str>) -> ContainerSpec {
    plan_with(stage, stop_s, password, YacySpec { network: "intranet".into(), ..YacySpec::default() })
}

fn plan_with(stage: &TestEngine, stop_s: u64, password: Option<&str>, settings: YacySpec) -> ContainerSpec {
    let volume = VolumeName::new("index").unwrap();
    let place = VolumePlace { folder: stage.folder("volume"), mountpoint: None };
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
    let ground = ResolveInputs {
        volumes: &BTreeMap::from([(volume, place)]),
        config: &stage.folder("config"),
        run: std::path::Path::new("/r"),
        program: std::path::Path::new("/p"),
        secret: &|_| password.map(str::to_owned),
        context: &|_| None,
    };
    resolve(&name("search"), &spec, &ground).unwrap()
}

/// Starts YaCy and waits until the recipe's own probe succeeds.
async fn start(stage: &TestEngine, epoch: u64) -> IpAddr {
    let search = name("search");
    let found = stage.engine.start(&search, epoch).await.unwrap();
    let begun = Instant::now();
    loop {
        let probed = yacy::probe(yacy::HTTP).run(&search, found.address.unwrap(), &stage.engine).await;
        if probed.healthy == Some(true) {
            return found.address.unwrap();
        }
        assert!(begun.elapsed() < PATIENCE, "{probed}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn yacy_keeps_its_data_after_a_slow_stop_and_a_kill() {
    let stage = TestEngine::set().await;
    let search = name("search");
    let plan = plan(&stage, 12, None);
    assert_eq!(plan.stop_grace_s, 60);
    assert_eq!(stage.engine.prepare(&plan).await, Readiness::Ready);
    start(&stage, 1).await;
    // Longer than Docker's default of 10 s.
    stage.engine.stop(&search, Duration::from_secs(plan.stop_grace_s)).await.unwrap();
    assert_eq!(stage.engine.find(&search).await.unwrap().unwrap().exit_code, Some(0));
    let index =
        || std::fs::read_to_string(stage.folder("volume").join("INDEX/intranet/standin.txt")).unwrap();
    assert_eq!(index(), "# started\n# stopped in order\n");
    start(&stage, 2).await;
    stage.engine.kill(&search).await.unwrap();
    stage.until(&search, "killed", |found| found.exit_code == Some(137)).await;
    stage.engine.remove(&search).await.unwrap();
    assert_eq!(stage.engine.prepare(&plan).await, Readiness::Ready);
    start(&stage, 3).await;
    assert_eq!(index(), "# started\n# stopped in order\n# started\n# started\n");
}

/// Whether a password gives access to the administration.
async fn lets_in(ip: IpAddr, password: &str) -> bool {
    let realm = include_str!("../../yacy-standin/yacy.init")
        .lines()
        .find_map(|line| line.strip_prefix("adminRealm="));
    let digest = md5_hex(&format!("admin:{}:{password}", realm.unwrap()));
    let admin = YacyAdmin { address: (ip, yacy::HTTP).into(), user: "admin".into(), digest };
    admin.get("/ConfigAccounts_p.html").await.is_ok()
}

#[tokio::test]
async fn yacy_accepts_only_its_own_password_and_not_the_default() {
    let stage = TestEngine::set().await;
    const KNOWN: &str = "yacy";
    const OWN: &str = "o'hara & \\1/%s";
    let search = name("search");
    let settings = stage.folder("volume").join("SETTINGS/yacy.conf");
    let mut epoch = 0;
    let mut serve = async |password: Option<&'static str>| {
        epoch += 1;
        stage.engine.remove(&search).await.unwrap();
        assert_eq!(stage.engine.prepare(&plan(&stage, 0, password)).await, Readiness::Ready);
        start(&stage, epoch).await
    };
    assert!(!lets_in(serve(None).await, KNOWN).await, "a new one");
    let kept = std::fs::read_to_string(&settings).unwrap();

    // A container that an earlier version started.
    let line = kept.lines().find(|line| line.starts_with("adminAccountBase64MD5=")).unwrap();
    let known = kept.replace(line, "adminAccountBase64MD5=MD5:8cffbc0d66567a0987a4aba1ec46d63c");
    std::fs::write(&settings, &known).unwrap();
    assert!(!lets_in(serve(None).await, KNOWN).await, "one that is there");

    let ip = serve(Some(OWN)).await;
    assert!(lets_in(ip, OWN).await && !lets_in(ip, KNOWN).await);
    let ip = serve(None).await;
    assert!(lets_in(ip, OWN).await, "what somebody has set stays");
}

#[tokio::test]
async fn what_a_person_sets_in_yacy_stays_unless_home_yaml_says_otherwise() {
    let stage = TestEngine::set().await;
    let search = name("search");
    let mut epoch = 0;
    let mut serve = async |settings: YacySpec| {
        epoch += 1;
        stage.engine.remove(&search).await.unwrap();
        assert_eq!(stage.engine.prepare(&plan_with(&stage, 0, None, settings)).await, Readiness::Ready);
        // As after a change of the port in home.yaml: the container's own counts.
        YacyAdmin::of(&stage.engine, &search, (start(&stage, epoch).await, yacy::HTTP + 1).into())
            .await
            .unwrap()
    };
    let has = |lines: &[&str]| {
        let kept = std::fs::read_to_string(stage.folder("volume").join("SETTINGS/yacy.conf")).unwrap();
        lines.iter().for_each(|line| assert!(kept.lines().any(|it| it == *line), "{line} in {kept}"));
    };
    let has_heap = async |admin: &YacyAdmin, mib: u64| {
        assert!(admin.get("/api/status_p.xml").await.unwrap().contains(&format!("<max>{}<", mib << 20)));
    };
    let admin = serve(YacySpec { heap_mib: 900, contributes: Some(60), ..YacySpec::default() }).await;
    has_heap(&admin, 900).await;
    has(&[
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
    has_heap(&serve(YacySpec::default()).await, 1500).await;
    has(&[
        INTRANET,
        "crawlResponse=false",
        "autocrawl=false",
        "50_localcrawl_busysleep=10",
        "50_localcrawl_loadprereq=1000.0",
    ]);
    has_heap(&serve(YacySpec { names_defaults: [true; 2], ..YacySpec::default() }).await, 600).await;
    has(&[&INTRANET.replace("intranet", "freeworld")]);
}

#[tokio::test]
async fn a_new_yacy_joins_the_public_network_only_on_request_and_an_existing_one_stays_there() {
    let stage = TestEngine::set().await;
    let search = name("search");
    let mut epoch = 0;
    let file = stage.folder("volume").join("SETTINGS/yacy.conf");
    let mut runs_in = async |settings: YacySpec, network: &str| {
        epoch += 1;
        assert_eq!(stage.engine.prepare(&plan_with(&stage, 0, None, settings)).await, Readiness::Ready);
        start(&stage, epoch).await;
        stage.engine.remove(&search).await.unwrap();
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
