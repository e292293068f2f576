//! The web server in a real engine. Programs on the host's side of the bridge stand for the ingress with its apps, and
//! Caddy's own ACME server for a public authority.

use crate::engine::AsService as _;
use crate::engine::{TIMEOUT, TestEngine, name, script};
use futures::StreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use thermidor_model::spec::HomeSpec;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{BindMount, ContainerSpec};
use thermidor_services::probe::web::{SiteCertificate, certificate};
use thermidor_services::recipe::mail_pages::FORM_SOCKET;
use thermidor_services::recipe::web::web_image;
use thermidor_services::recipe::web_authority::WebAuthority;
use thermidor_services::recipe::{ResolveInputs, VolumePlace, resolve, web_config};
use thermidor_yaml::{no_files, parse};

/// A program of the test; it ends when it goes out of scope.
struct Program(Child, BufReader<ChildStdout>);

impl Program {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Self(child, output)
    }

    fn python(script: &str, arguments: &[&str]) -> Self {
        Self::start(Command::new("python3").args(["-c", script]).args(arguments))
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.1.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

struct WebServer {
    fixture: TestEngine,
    authority: WebAuthority,
    ip: IpAddr,
    /// The roots that clients trust.
    roots: PathBuf,
}

/// Returns a home with these sites and inner ports.
fn home(sites: &[(&str, u16)], settings: &str, acme_root: &str) -> HomeSpec {
    let listed: Vec<&str> = sites.iter().map(|(site, _)| *site).collect();
    let text = format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 100 }} }}\nservices:\n  \
         web: {{ recipe: web, settings: {{ {settings} }} }}\n  \
         notes: {{ image: notes, ports: [ \"8080:80\" ], web: [ {} ] }}\n",
        listed.join(", ")
    );

    let (mut home, _) = parse(&text, "home.yaml", &BTreeMap::new(), &|_| Ok(acme_root.to_owned())).unwrap();
    for (site, (_, port)) in home.services.get_mut("notes").unwrap().web.iter_mut().zip(sites) {
        site.inner_port = *port;
    }
    home
}

fn eventually<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(reason) => assert!(begun.elapsed() < TIMEOUT, "{reason}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

impl WebServer {
    async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    async fn start_with(change: impl FnOnce(&mut ContainerSpec)) -> Self {
        let fixture = TestEngine::set_up().await;
        let authority = WebAuthority::create("maison", &BTreeSet::from(["nas".to_owned()])).unwrap();
        let empty = home(&[], "", "");
        web_config::write(&fixture.folder("config"), &empty, Some(&authority), &Default::default(), None, 0)
            .unwrap();

        let spec = &empty.services["web"];
        let place = VolumePlace { folder: fixture.folder("volume"), mountpoint: None };
        let inputs = ResolveInputs {
            volumes: &BTreeMap::from([(spec.volumes[0].volume.clone(), place)]),
            config: &fixture.folder("config"),
            run: std::path::Path::new("/r"),
            program: std::path::Path::new("/p"),
            secret: &|_| None,
            context: &|_| None,
        };

        let mut plan = resolve(&name("web"), spec, &inputs).unwrap();
        change(&mut plan);
        assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
        let ip = fixture.engine.start_service(&name("web"), 1).await.unwrap().address.unwrap();

        let roots = fixture.dir.path().join("roots.crt");
        fs::write(&roots, &authority.root.pem).unwrap();
        Self { fixture, authority, ip, roots }
    }

    fn configure(&self, home: &HomeSpec) {
        let policies = BTreeMap::from([(name("mail"), "mode: testing\r\n".to_owned())]);
        let facts = web_config::WebFacts { policies, ..Default::default() };
        assert!(
            web_config::write(&self.fixture.folder("config"), home, Some(&self.authority), &facts, None, 0)
                .unwrap()
        );
    }

    /// The host's side of the bridge.
    fn gateway(&self) -> String {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.connect((self.ip, 443)).unwrap();
        socket.local_addr().unwrap().ip().to_string()
    }

    /// Starts an app, and returns it with its port.
    fn app(&self, tls: &[&str]) -> (Program, u16) {
        let mut app =
            Program::python(include_str!("app.py"), &[&[self.gateway().as_str()][..], tls].concat());
        let port = app.line().parse().unwrap();
        (app, port)
    }

    fn curl(&self, arguments: &[&str]) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--max-time", "60", "--connect-to", &format!("::{}:", self.ip)]);
        curl.arg("--cacert").arg(&self.roots).args(arguments);
        curl
    }

    fn get(&self, arguments: &[&str]) -> Result<String, String> {
        let response = self.curl(arguments).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if response.status.success() { Ok(text(&response.stdout)) } else { Err(text(&response.stderr)) }
    }

    /// Returns the page with which the app responds to a request for this site.
    fn page_of(&self, site: &str) -> String {
        format!("{site} {} https", self.gateway())
    }

    fn wait_for(&self, site: &str) {
        assert_eq!(eventually(|| self.get(&["--fail", &format!("https://{site}/")])), self.page_of(site));
    }

    /// Fetches the site's page over HTTP/3.
    fn get_by_quic(&self, site: &str) -> String {
        let folder = self.fixture.folder("downloads");
        // The client sends a name only if it has looked that up.
        fs::write(folder.join("hosts"), format!("{} {site}\n", self.ip)).unwrap();
        let run = format!(
            "mount --bind hosts /etc/hosts && exec gtlsclient --quiet --exit-on-all-streams-close --download . \
             {site} 443 https://{site}/page"
        );
        let ended = Command::new("unshare").args(["--mount", "sh", "-c", &run]).current_dir(&folder).output();
        fs::read_to_string(folder.join("page")).unwrap_or_else(|e| panic!("{e}: {ended:?}"))
    }

    async fn certificate(&self, site: &str) -> Option<SiteCertificate> {
        certificate(SocketAddr::new(self.ip, 443), site, TIMEOUT).await.unwrap()
    }

    /// Starts the stopped server. Returns the certificate of its first handshake, which a client that the ingress has
    /// parked would get.
    async fn start_again(&mut self, site: &str) -> Option<SiteCertificate> {
        self.ip = self.fixture.engine.start_service(&name("web"), 2).await.unwrap().address.unwrap();
        let begun = Instant::now();
        loop {
            match certificate(SocketAddr::new(self.ip, 443), site, TIMEOUT).await {
                Ok(shown) => return shown,
                Err(reason) => assert!(begun.elapsed() < TIMEOUT, "{reason}"),
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Starts an ACME server that finds `site` at the web server. Returns its directory and its root.
    async fn start_acme(&self, site: &str) -> (String, String) {
        let folder = self.fixture.folder("acme");
        fs::write(folder.join("acme.json"), include_str!("acme.json")).unwrap();

        // Caddy does not sign its own address: at its start it deletes empty folders, also the one that it has just made
        // for that certificate, and would try again only after a minute.
        let run = format!(
            "read -r own _ < <(hostname -I); echo {} {site} >> /etc/hosts; sed -i s/OWN_ADDRESS/$own/ \
             /srv/acme/acme.json; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=Public \
             -addext subjectAltName=IP:$own -keyout /srv/acme/root.key -out /srv/acme/root.crt \
             && exec caddy run --config /srv/acme/acme.json",
            self.ip
        );

        let mount = BindMount {
            host: folder.clone(),
            subpath: None,
            path: "/srv/acme".into(),
            read_only: false,
            mountpoint: None,
            seed: false,
        };
        let plan = ContainerSpec {
            image: web_image(),
            entrypoint: Some(vec!["env".into()]),
            mounts: vec![mount],
            ..script("acme", &run)
        };

        assert_eq!(self.fixture.engine.prepare_service(&plan).await, Readiness::Ready);
        let ip = self.fixture.engine.start_service(&name("acme"), 1).await.unwrap().address.unwrap();

        let directory = format!("https://{ip}:9443/acme/local/directory");
        let root = folder.join("root.crt");
        eventually(|| {
            let mut curl = Command::new("curl");
            let output =
                curl.args(["-sSf", "--noproxy", "*", &directory, "--cacert"]).arg(&root).output().unwrap();
            if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
        });
        (directory, fs::read_to_string(root).unwrap())
    }
}

#[tokio::test]
async fn names_of_the_lan_pass_everything_and_change_without_a_cut() {
    let mut web = WebServer::start().await;
    let own_certificate = web.fixture.dir.path().join("app.pem");
    fs::write(&own_certificate, web.authority.to_secret()).unwrap();
    let (_plain, port) = web.app(&[]);
    let (_secure, tls_port) = web.app(&[own_certificate.to_str().unwrap()]);

    let mut sites =
        vec![("notes.lan", port), ("{ name: a.b.home.arpa, tls: true }", tls_port), ("down.lan", 9)];
    web.configure(&home(&sites, "", ""));
    web.wait_for("notes.lan");
    web.wait_for("a.b.home.arpa");

    let page = web.page_of("notes.lan");
    assert_eq!(web.get(&["-H", "X-Forwarded-For: 192.0.2.1", "https://Notes.LAN/"]).unwrap(), page);
    assert_eq!(web.get(&["https://notes.lan/flaky"]).unwrap(), page, "a GET is repeated");
    if rustix::process::geteuid().is_root() {
        let outsider =
            web.get(&["--local-port", "600-999", "-w", "%{http_code}", "https://notes.lan/"]).unwrap();
        assert!(outsider.ends_with("403"), "{outsider}");
    }

    let redirect = web.get(&["-w", "%{redirect_url}", "http://notes.lan/a?b"]).unwrap();
    assert_eq!(redirect, "https://notes.lan/a?b");
    let down = eventually(|| web.get(&["-w", "%{http_code}", "https://down.lan/"]));
    assert!(down.starts_with("This site does not answer") && down.ends_with("503"), "{down}");
    assert_eq!(web.certificate("other.lan").await, None);

    let at_address = |path: &str| web.get(&["--fail", &format!("http://{}{path}", web.ip)]);
    assert!(at_address("/").unwrap().contains(&web.authority.root.fingerprint));
    assert_eq!(at_address("/home.crt").unwrap(), web.authority.root.pem);
    assert!(at_address("/home.key").unwrap_err().contains("404"));

    let large = web.fixture.dir.path().join("large");
    fs::File::create(&large).unwrap().set_len(300 << 20).unwrap();
    let received = web.get(&["-T", large.to_str().unwrap(), "https://notes.lan/large"]).unwrap();
    assert_eq!(received, (300 << 20).to_string());

    // A stream and a WebSocket stay open while the sites change.
    let mut stream = Program::start(&mut web.curl(&["-N", "https://notes.lan/stream"]));
    assert_eq!(stream.line(), "first");
    let ip = web.ip.to_string();
    let roots = web.roots.to_str().unwrap();
    let mut socket = Program::python(include_str!("socket_client.py"), &[&ip, "notes.lan", roots]);
    assert_eq!(socket.line(), "open");

    sites[2] = ("nas", port);
    web.configure(&home(&sites, "", ""));
    web.wait_for("nas");
    assert!(web.get(&["--fail", "https://down.lan/"]).is_err());

    writeln!(socket.0.stdin.as_mut().unwrap(), "still there").unwrap();
    assert_eq!(socket.line(), "still there");
    web.get(&["https://notes.lan/release"]).unwrap();
    assert_eq!(stream.line(), "second");

    // The volume lacks this certificate, as it lacks one that a failover has lost.
    drop((socket, stream));
    web.fixture.engine.stop(&name("web"), TIMEOUT).await.unwrap();
    sites.push(("lost.lan", port));
    web.configure(&home(&sites, "", ""));
    assert!(web.start_again("lost.lan").await.is_some(), "it listens before it has the certificate");
    assert_eq!(web.get(&["https://lost.lan/"]).unwrap(), web.page_of("lost.lan"));
}

#[tokio::test]
async fn a_public_name_gets_a_certificate_and_keeps_it() {
    const SITE: &str = "cloud.example.org";
    let mut web = WebServer::start().await;
    let (_app, port) = web.app(&[]);
    let (directory, root) = web.start_acme(SITE).await;

    fs::write(&web.roots, &root).unwrap();
    let settings = format!("email: marie@example.org, acme: \"{directory}\", acme_root: root.crt");
    web.configure(&home(&[(SITE, port)], &settings, &root));
    web.wait_for(SITE);

    assert_eq!(web.get_by_quic(SITE), web.page_of(SITE));
    let first = web.certificate(SITE).await.unwrap();
    assert!(first.issuer.starts_with("Public"), "{first:?}");

    web.fixture.engine.remove(&name("acme")).await.unwrap();
    web.fixture.engine.stop(&name("web"), TIMEOUT).await.unwrap();
    assert_eq!(web.start_again(SITE).await, Some(first));
    web.wait_for(SITE);
}

/// Caddy's own retries would go to the staging authority, and the first of them only after a minute.
#[tokio::test]
async fn with_a_bound_account_a_missing_certificate_is_asked_for_again_after_growing_pauses() {
    const SITE: &str = "cloud.example.org";
    let shortened = |plan: &mut ContainerSpec| {
        plan.environment.insert("THERMIDOR_FIRST_RETRY_DELAY".into(), "2".into());
    };
    let web = WebServer::start_with(shortened).await;

    // No authority listens there.
    let home = home(&[(SITE, 9)], "acme: \"https://127.0.0.1:9/directory\"", "");
    let account = web_config::AcmeAccount {
        path: "other/users/default/default".into(),
        json: "{}".into(),
        key_pem: "key".into(),
        thefts: 0,
    };

    let folder = web.fixture.folder("config");
    web_config::write(&folder, &home, Some(&web.authority), &Default::default(), Some(&account), 0).unwrap();

    let begun = Instant::now();
    loop {
        let lines = web.fixture.engine.logs(&name("web"), false, None).await.unwrap();
        let log = lines.map(|line| line.unwrap().text).collect::<Vec<_>>().await.join("\n");
        if ["after 2 s", "after 4 s", "after 8 s"].iter().all(|delay| log.contains(delay)) {
            // Each keeper has begun with a first attempt.
            assert!(log.matches("obtaining certificate").count() >= 3, "{log}");
            break;
        }
        assert!(begun.elapsed() < TIMEOUT, "{log}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test]
async fn mail_has_its_pages_and_its_form_reaches_the_daemon() {
    let web = WebServer::start().await;

    let text = "home: maison\nradiators: { salon: { heats: room, power: 100 } }\nvolumes: { mail: { size: 1g } }\n\
                services: { mail: { recipe: mail, volumes: [ \"mail:/srv/mail\" ], \
                settings: { domain: maison.lan, pages: true, calendars: true, webmail: true } } }\n";
    let (mut home, _) = parse(text, "home.yaml", &BTreeMap::new(), &no_files).unwrap();

    let (_calendars, port) = web.app(&[]);
    for site in &mut home.services.get_mut("mail").unwrap().web {
        site.inner_port = port;
    }
    web.configure(&home);
    let get = |arguments: &[&str]| eventually(|| web.get(&[&["--fail"][..], arguments].concat()));

    assert_eq!(get(&["https://mta-sts.maison.lan/.well-known/mta-sts.txt"]), "mode: testing\r\n");
    let autoconfig =
        get(&["-L", "http://autoconfig.maison.lan/mail/config-v1.1.xml?emailaddress=a@maison.lan"]);
    assert!(autoconfig.contains("<serverURL>https://mail.maison.lan/dav/<"), "{autoconfig}");
    let autodiscover = get(&["-d", "<a/>", "https://autodiscover.maison.lan/Autodiscover/Autodiscover.xml"]);
    assert!(autodiscover.contains("<Server>mail.maison.lan<"), "{autodiscover}");

    let profile = get(&["https://mail.maison.lan/mail.mobileconfig?address=marie%40maison.lan"]);
    assert!(
        profile.starts_with("<?xml") && profile.contains("CalDAVUsername</key><string>marie@maison.lan<")
    );
    let page = get(&["https://mail.maison.lan/?address=%22%3E%3Cb%3E@maison.lan"]);
    assert!(page.contains("Mail at maison.lan") && !page.contains("<b>") && !page.contains("{{"), "{page}");
    assert_eq!(get(&["-L", "https://mail.maison.lan/.well-known/caldav"]), web.page_of("mail.maison.lan"));
    assert!(page.contains("href=\"https://mail.maison.lan/webmail/\""), "{page}");
    assert_eq!(get(&["https://mail.maison.lan/webmail/"]), web.page_of("mail.maison.lan"));
    assert!(web.get(&["--fail", "https://mail.maison.lan/home.key"]).unwrap_err().contains("404"));

    let daemon = UnixListener::bind(web.fixture.folder("config").join(FORM_SOCKET)).unwrap();
    let forged = ["-H", "X-Real-Ip: 192.0.2.1", "-d", "new=a", "https://mail.maison.lan/password"];
    let _browser = Program::start(&mut web.curl(&forged));

    daemon.set_nonblocking(true).unwrap();
    let (stream, _) = eventually(|| daemon.accept().map_err(|e| e.to_string()));
    let head: Vec<String> =
        BufReader::new(stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    assert_eq!(head[0], "POST /password HTTP/1.1");
    assert!(head.contains(&format!("X-Real-Ip: {}", web.gateway())), "{head:?}");
}
