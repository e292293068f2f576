//! Tests of logins, refusals and cooldowns, some of them with a fake engine.

use super::*;
use crate::docker::container_spec::tests::plan;
use crate::docker::{Engine, EngineConfig, Fetching, RegistryLogin, WantedImage};
use futures::future::BoxFuture;
use tokio::io::AsyncReadExt;
use tokio::net::UnixListener;

/// Marie's password at Docker Hub has characters that the two alphabets of base64 write differently.
const SETTINGS: &str = r#"{
    "auths": {
        "https://index.docker.io/v1/": { "auth": "bWFyaWU6Pz8/Pj4+" },
        "https://ghcr.io": { "auth": "cGF1bDpzZXNhbWU=" },
        "kept.example": {}
    },
    "credHelpers": { "gone.example": "thermidor-test-is-not-there" },
    "HttpHeaders": { "User-Agent": "Docker-Client" }
}"#;

fn registries(dir: &Path, settings: &str) -> Registries {
    std::fs::write(dir.join("config.json"), settings).unwrap();
    Registries::new(dir.to_owned())
}

fn refused(status: u16, reason: &str) -> EngineError {
    EngineError::Refused { what: "get it".into(), status, reason: reason.into() }
}

#[tokio::test]
async fn an_image_is_pulled_with_the_login_of_its_registry() {
    let dir = tempfile::tempdir().unwrap();
    let registries = registries(dir.path(), SETTINGS);
    let user = async |image: &str| registries.login(image).await.and_then(|login| login.username);
    for image in ["nginx:1", "marie/notes", "docker.io/marie/notes@sha256:abc"] {
        assert_eq!(user(image).await.as_deref(), Some("marie"), "{image}");
    }
    assert_eq!(user("ghcr.io/paul/notes:1").await.as_deref(), Some("paul"));
    for image in ["quay.io/x", "localhost/x", "kept.example/x", "gone.example/x", "ghcr.io:5000/x"] {
        assert_eq!(user(image).await, None, "{image}");
    }

    let all = registries.logins().await.unwrap();
    let mut keys: Vec<_> = all.keys().map(String::as_str).collect();
    keys.sort_unstable();
    assert_eq!(keys, ["ghcr.io", HUB_KEY]);
    assert_eq!(all[HUB_KEY].password.as_deref(), Some("???>>>"));
}

#[tokio::test]
async fn unreadable_docker_settings_give_no_login() {
    let dir = tempfile::tempdir().unwrap();
    assert!(Registries::new(dir.path().join("none")).logins().await.is_none());
    assert!(registries(dir.path(), "{").login("nginx").await.is_none());
}

#[tokio::test]
async fn credential_helpers_are_used() {
    let program = |script: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]);
        shell
    };

    let password = r#"printf '{"ServerURL":"%s","Username":"%s","Secret":"sesame"}' "$(cat)" "$0""#;
    let login = query_helper(program(password), "ghcr.io").await.unwrap();
    assert_eq!((login.username.as_deref(), login.password.as_deref()), (Some("get"), Some("sesame")));

    let token = r#"cat >/dev/null; echo '{"Username":"<token>","Secret":"t"}'"#;
    let login = query_helper(program(token), "ghcr.io").await.unwrap();
    assert_eq!((login.username, login.identitytoken.as_deref()), (None, Some("t")));

    let none = query_helper(program("cat >/dev/null; echo credentials not found; exit 1"), "ghcr.io").await;
    assert_eq!(none.unwrap_err().to_string(), "credentials not found");
}

#[test]
fn pauses_after_download_limits_get_longer() {
    let registries = Registries::new(PathBuf::new());
    let mut now = Instant::now();
    for minutes in [1, 2, 4, 8, 16, 32, 60, 60] {
        assert!(registries.check("nginx:1", now).is_ok());
        registries.explain("nginx:1", refused(500, "toomanyrequests: You have reached your limit"), now);
        let cooldown = Duration::from_secs(minutes * 60);
        let message =
            registries.check("other/image", now + cooldown - BACKOFF.first / 2).unwrap_err().to_string();
        assert!(
            message.contains("Docker Hub allows no more downloads") && message.contains("`registries:`"),
            "{message}"
        );
        assert!(registries.check("ghcr.io/me/app", now).is_ok(), "another registry");
        now += cooldown;
    }

    now += 2 * BACKOFF.max;
    registries.explain("nginx:1", refused(429, ""), now);
    assert!(
        registries.check("nginx:1", now + BACKOFF.first).is_ok(),
        "a new limit begins with a short pause"
    );

    registries.explain("nginx:1", refused(429, ""), now);
    registries.record_login(HUB, Some(&DockerCredentials::default()));
    assert!(registries.check("nginx:1", now).is_ok(), "another login has its own limit");

    registries.explain(
        "nginx:1",
        refused(500, "error parsing HTTP 429 response body: invalid character '<'"),
        now,
    );
    assert!(registries.check("nginx:1", now).is_err(), "a proxy has answered with a page");
}

#[test]
fn a_refusal_of_a_registry_is_explained_with_a_remedy() {
    let registries = Registries::new(PathBuf::new());
    let explained =
        |reason: &str| registries.explain("ghcr.io/me/app:1", refused(500, reason), Instant::now());

    let denied = "Head \"https://ghcr.io/v2/me/app/manifests/1\": denied";
    let message = explained(denied).to_string();
    assert!(message.contains("does not exist") && message.contains("`registries:`"), "{message}");
    assert!(message.ends_with(denied), "{message}");

    registries.record_login("ghcr.io", Some(&DockerCredentials::default()));
    let message = explained("unauthorized").to_string();
    assert!(
        message.contains("refuses it to the account") && message.contains("`docker login ghcr.io`"),
        "{message}"
    );

    let offline = "Get \"https://ghcr.io/v2/\": dial tcp: lookup ghcr.io: connect: network is unreachable";
    let message = explained(offline).to_string();
    assert!(message.contains("internet connection and DNS") && message.ends_with(offline), "{message}");

    for other in ["no space left on device", "open /var/lib/docker/tmp: permission denied"] {
        assert!(matches!(explained(other), EngineError::Refused { .. }), "{other}");
    }

    let build = EngineError::Image { image: "thermidor/web:1".into(), reason: "the command failed".into() };
    let build = build.with_output("npm: 429 Too Many Requests".into());
    let message = registries.explain("thermidor/web:1", build, Instant::now()).to_string();
    assert!(message.contains("npm") && registries.check("nginx", Instant::now()).is_ok(), "{message}");
}

/// An image supply with one login from home.yaml.
struct DeclaredLogin;

impl ImageSupply for DeclaredLogin {
    fn logins(&self) -> BTreeMap<String, RegistryLogin> {
        [("ghcr.io".to_owned(), ("anna".to_owned(), "sealed".to_owned()))].into()
    }

    fn fetch<'a>(&'a self, _: &'a WantedImage, otherwise: Fetching<'a>) -> Fetching<'a> {
        otherwise
    }

    fn until_urgent<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }

    fn may_go_back(&self, _: &thermidor_model::ServiceName) -> bool {
        false
    }
}

#[tokio::test]
async fn a_login_of_home_yaml_counts_first_and_reaches_a_build() {
    let dir = tempfile::tempdir().unwrap();
    let both = registries(dir.path(), SETTINGS);
    assert!(both.supply.set(Arc::new(DeclaredLogin)).is_ok());
    assert_eq!(both.login("ghcr.io/a/b").await.unwrap().username.as_deref(), Some("anna"));
    let message = both.explain("ghcr.io/a/b", refused(401, "unauthorized"), Instant::now()).to_string();
    assert!(message.contains("`registries:`"), "{message}");

    let for_build = settings_with(&both.logins().await.unwrap(), dir.path()).to_string();
    let read = registries(dir.path(), &for_build);
    for (image, password) in [("ghcr.io/a/b", "sealed"), ("nginx", "???>>>")] {
        assert_eq!(read.login(image).await.unwrap().password.as_deref(), Some(password));
    }
}

/// Acts as an engine whose registry allows no downloads. Stores the heads of all requests.
async fn serve(listener: UnixListener, requests: Arc<Mutex<Vec<String>>>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let requests = requests.clone();
        tokio::spawn(async move {
            let mut head = Vec::new();
            while let Ok(byte) = stream.read_u8().await {
                head.push(byte);
                if !head.ends_with(b"\r\n\r\n") {
                    continue;
                }

                let text = String::from_utf8(std::mem::take(&mut head)).unwrap();
                let (status, body) = if text.starts_with("POST") {
                    ("500 Internal Server Error", r#"{"message":"toomanyrequests: slow down"}"#)
                } else if text.contains("/images/") {
                    ("404 Not Found", r#"{"message":"no such image"}"#)
                } else {
                    ("200 OK", r#"{"ApiVersion":"1.41"}"#)
                };
                requests.lock().push(text);

                let length = body.len();
                let head = format!(
                    "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}"
                );
                stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
            }
        });
    }
}

#[tokio::test]
async fn the_engine_gets_the_login_and_is_not_asked_again_during_a_pause() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("config.json"), SETTINGS).unwrap();
    let socket = dir.path().join("docker.sock");
    let requests = Arc::new(Mutex::new(Vec::new()));
    let serving = tokio::spawn(serve(UnixListener::bind(&socket).unwrap(), requests.clone()));
    let docker_settings = dir.path().to_owned();
    let config = EngineConfig { socket, docker_settings, ..EngineConfig::new("maison", dir.path()) };
    let engine = Engine::new(config).unwrap();

    for _ in 0..2 {
        let message = engine.ensure_image(&plan().image).await.unwrap_err().to_string();
        assert!(message.contains("Docker Hub allows no more downloads"), "{message}");
    }
    serving.abort();

    let requests = requests.lock();
    let pulls: Vec<_> = requests.iter().filter(|head| head.starts_with("POST")).collect();
    assert_eq!(pulls.len(), 1, "{requests:?}");

    let headers = pulls[0].lines().filter_map(|line| line.split_once(": "));
    let mut logins = headers.filter(|(name, _)| name.eq_ignore_ascii_case("x-registry-auth"));
    let (_, login) = logins.next().unwrap();
    assert!(!login.contains(['+', '/']) && login.contains(['-', '_']), "{login}");
    let plain = login.replace('-', "+").replace('_', "/");
    let login: SharedBytes = serde_json::from_value(plain.into()).unwrap();
    let login: serde_json::Value = serde_json::from_slice(&login).unwrap();
    assert_eq!((&login["username"], &login["password"]), (&"marie".into(), &"???>>>".into()));
}
