//! Small stores in folders and archives, from an entry to the declaration that `apply` reads.

use crate::download::archive_url;
use crate::{AppChoices, MediaChoice, NewFolder, NewProject, Store, StoreError};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use tempfile::TempDir;
use thermidor_model::spec::{EnvValue, PartSpec, ServiceSpec};
use thermidor_yaml::FileError;

const YAML: &str = "docker-compose.yml";
const PLAIN: &str = "services: { main: { image: notes, ports: [ '${APP_PORT}:80' ] } }";

fn store_with(fields: Value, files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let config =
        json!({ "name": "Notes\u{1b}[2J\nservices:", "port": 8100, "form_fields": fields }).to_string();
    for (path, text) in [("config.json", config.as_str())].iter().chain(files) {
        let path = dir.path().join("apps/notes").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

fn with_keys(keys: &str) -> String {
    PLAIN.replace("image: notes", &format!("image: notes, {keys}"))
}

fn choices(answers: &[(&str, &str)]) -> AppChoices {
    AppChoices {
        name: "notes".parse().unwrap(),
        site: Some("notes.lan".into()),
        keeps_port: false,
        https_port: 443,
        answers: answers.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        media: None,
        home_address: [192, 0, 2, 1].into(),
        time_zone: "Europe/Paris".into(),
        taken_ports: [80, 443].into(),
        kept_secrets: Default::default(),
        kept_images: Default::default(),
    }
}

fn project(store: &TempDir, choices: &AppChoices) -> Result<NewProject, StoreError> {
    NewProject::of(&Store::open(".", store.path(), store.path())?.entry("notes")?.unwrap(), choices)
}

/// Writes the project, and reads it in a shell that has the variable `OF_SHELL`.
fn declared(project: &NewProject, dir: &Path) -> ServiceSpec {
    NewFolder::create(&dir.join("notes"), project).unwrap().keep();
    let lines = project.lines.join("\n    ");
    let text =
        format!("home: a\nradiators: {{ a: {{ heats: room, power: 9 }} }}\napps:\n  notes:\n    {lines}\n");
    let files = |path: &str| fs::read_to_string(dir.join(path)).map_err(|e| FileError::new(dir, &e));
    let shell = [("OF_SHELL".to_owned(), "private".to_owned())].into();
    let (spec, notices) =
        thermidor_yaml::parse(&text, "home.yaml", &shell, &files).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(notices, []);
    spec.services["notes"].clone()
}

fn main_part(service: &ServiceSpec) -> &PartSpec {
    &service.app.as_ref().unwrap().parts["main"]
}

#[test]
fn the_three_formats_give_the_same_app() {
    let keys = "image: notes, volumes: [ '${APP_DATA_DIR}/data/db:/db' ], environment: [ 'URL=${APP_PROTOCOL}://${APP_DOMAIN}', TZ ]";
    let old = format!(
        "services: {{ main: {{ {keys}, ports: [ '${{APP_PORT}}:80', 53:53/udp ], networks: [ tipi_main_network ], labels: {{ traefik.enable: true }} }} }}"
    );
    let new = format!(
        "x-runtipi: {{}}\nservices: {{ main: {{ {keys}, ports: [ 53:53/udp ], x-runtipi: {{ is_main: true, internal_port: 80 }} }} }}"
    );
    let json = json!({ "services": [{
        "name": "main", "image": "notes", "isMain": true, "internalPort": 80,
        "volumes": [{ "hostPath": "${APP_DATA_DIR}/data/db", "containerPath": "/db" }],
        "environment": [{ "key": "URL", "value": "https://${APP_DOMAIN}" }, { "key": "TZ", "value": "${TZ}" }],
        "addPorts": [{ "hostPort": 53, "containerPort": 53, "udp": true }],
    }] });

    let app = |files: &[(&str, &str)]| {
        let store = store_with(json!([]), files);
        declared(&project(&store, &choices(&[])).unwrap(), store.path())
    };
    let first = app(&[(YAML, &old)]);
    assert_eq!(first, app(&[(YAML, &new)]));
    assert_eq!(first, app(&[(YAML, PLAIN), ("docker-compose.json", &json.to_string())]));
    assert_eq!((first.web[0].port, first.ports.len()), (80, 0));
    assert_eq!(main_part(&first).environment["URL"], EnvValue::Plain("https://notes.lan".into()));
}

#[test]
fn secrets_are_sealed_answers_stay_text_and_the_shell_stays_private() {
    let fields = json!([
        { "type": "random", "env_variable": "KEY", "min": 40 },
        { "type": "password", "env_variable": "PASS" },
        { "type": "text", "env_variable": "TITLE" },
    ]);
    let compose = with_keys(
        "command: [ '${PASS}' ], environment: { KEY: '${KEY}', DB: 'pg://a:${KEY}@db', TITLE: '${TITLE}', A: '${OF_SHELL}', OF_SHELL: null }",
    );
    let store = store_with(
        fields,
        &[(YAML, &compose), ("data/a.conf.template", "{{TITLE}} {{other}}"), ("data/db/.gitkeep", "")],
    );

    let odd = r#"é "a': ${OF_SHELL} \n #"#;
    let project = project(&store, &choices(&[("TITLE", odd), ("PASS", odd)])).unwrap();
    let service = declared(&project, store.path());
    let part = main_part(&service);

    let key = &project.secrets["apps/notes/key"];
    assert_eq!((key.len(), &project.secrets["apps/notes/db"]), (40, &format!("pg://a:{key}@db")));
    assert!(matches!(&part.environment["DB"], EnvValue::Secret(name) if name.0 == "apps/notes/db"));
    assert!(project.files.values().all(|file| !String::from_utf8_lossy(file).contains(key)));
    assert_eq!(
        (&part.environment["TITLE"], &part.command),
        (&EnvValue::Plain(odd.into()), &Some(vec![odd.to_owned()]))
    );
    assert!(!serde_json::to_string(part).unwrap().contains("private"));

    let folder = store.path().join("notes");
    assert_eq!(fs::read_to_string(folder.join("data/a.conf")).unwrap(), format!("{odd} {{{{other}}}}"));
    assert_eq!(
        ["", ".env", "data/db"].map(|path| folder.join(path).metadata().unwrap().mode() & 0o777),
        [0o700, 0o600, 0o777]
    );
    assert_eq!(folder.join("data/db").read_dir().unwrap().count(), 0);
    assert!(NewFolder::create(&folder, &project).is_err() && folder.join(".env").exists());
}

#[test]
fn an_answer_must_fit_its_question() {
    let fields = json!([
        { "type": "text", "env_variable": "USER", "required": true, "min": 3 },
        { "type": "boolean", "env_variable": "OPEN" },
        { "type": "number", "env_variable": "DAYS", "default": 7 },
    ]);
    let store = store_with(fields, &[(YAML, PLAIN)]);
    let with = |answer| project(&store, &choices(&[("USER", "marie"), answer]));
    assert!(with(("OPEN", "Yes")).is_ok());
    for wrong in [("USER", ""), ("USER", "ab"), ("USER", "ab\nc"), ("OPEN", "maybe"), ("DAYS", "x")] {
        assert!(
            matches!(with(wrong), Err(StoreError::Answer { variable, .. }) if variable == wrong.0),
            "{wrong:?}"
        );
    }
    assert!(matches!(with(("USR", "a")), Err(StoreError::UnknownQuestion { .. })));
}

#[test]
fn an_entry_whose_login_is_in_its_labels_gets_no_site() {
    let compose = with_keys("labels: { traefik.http.middlewares.in.basicAuth.users: a }");
    let store = store_with(json!([]), &[(YAML, &compose)]);
    let refusal = thermidor_api::CommandError::from(project(&store, &choices(&[])).err().unwrap());
    assert!(refusal.hint.as_ref().is_some_and(|hint| hint.contains("`--web none`")), "{refusal}");
    assert!(project(&store, &AppChoices { site: None, ..choices(&[]) }).is_ok());
}

#[test]
fn whatever_reaches_beyond_a_container_needs_consent() {
    let fields = json!([{ "type": "password", "env_variable": "P", "default": "/srv" }]);
    let demands = |compose: &str| {
        project(&store_with(fields.clone(), &[(YAML, compose)]), &choices(&[])).unwrap().demands.len()
    };

    for keys in [
        "privileged: true",
        "pid: host",
        "network_mode: host",
        "cap_add: [ SYS_PTRACE ]",
        "devices: [ /dev/kvm ]",
        "security_opt: [ 'apparmor:unconfined' ]",
        "<<: { userns_mode: host }",
        "volumes: [ '/var/run/docker.sock:/s:ro' ]",
        "volumes: [ '/etc/shadow:/s:ro' ]",
        "volumes: [ '/usr/share/zoneinfo:/s' ]",
        "volumes: [ { type: bind, source: /home, target: /s } ]",
        "volumes: [ '${P}:/s' ]",
    ] {
        assert_eq!(demands(&with_keys(keys)), 1, "{keys}");
    }

    assert_eq!(demands(&(with_keys("networks: [ n ]") + "\nnetworks: { n: { external: true } }")), 1);
    assert_eq!(demands(&(with_keys("volumes: [ 'v:/v' ]") + "\nvolumes: { v: { name: other } }")), 1);
    assert_eq!(
        demands(&with_keys(
            "privileged: false, cap_add: [ CHOWN ], volumes: [ '/etc/localtime:/etc/localtime' ]"
        )),
        0
    );
}

#[test]
fn an_entry_stays_within_its_folder() {
    for keys in [
        "volumes: [ '${APP_DATA_DIR}/..:/s' ]",
        "volumes: [ '../notes-2:/s' ]",
        "volumes: [ '~/a:/s' ]",
        "env_file: ../.env",
        "build: ..",
        "extends: { file: ../a.yaml, service: a }",
        r#"user: "\e[2J""#,
    ] {
        let store = store_with(json!([]), &[(YAML, &with_keys(keys))]);
        assert!(matches!(project(&store, &choices(&[])), Err(StoreError::Refused(_))), "{keys}");
    }

    let store = store_with(json!([]), &[(YAML, PLAIN), ("data/a", "")]);
    symlink("../config.json", store.path().join("apps/notes/data/link")).unwrap();
    assert!(matches!(project(&store, &choices(&[])), Err(StoreError::Unreadable { .. })));
}

#[test]
fn taken_ports_move_and_media_stay_on_the_radiator() {
    let compose =
        with_keys("volumes: [ '${ROOT_FOLDER_HOST}/media/films:/films' ]").replace(":80'", ":80', '443:443'");
    let store = store_with(json!([]), &[(YAML, &compose)]);
    let choices = AppChoices {
        site: None,
        media: Some(MediaChoice { path: "/mnt/nas".into(), is_shared: false }),
        taken_ports: [443, 8100].into(),
        ..choices(&[])
    };

    let project = project(&store, &choices).unwrap();
    assert!(project.demands.is_empty());
    assert_eq!(project.lines[1..], ["ports: { 443: 8443 }", "host: [ /mnt/nas ]"]);
    assert_eq!(
        Vec::from_iter(declared(&project, store.path()).ports.iter().map(|port| port.published)),
        [8443, 8101]
    );
}

#[test]
fn media_in_a_shared_folder_lead_to_its_volume() {
    let compose = with_keys("volumes: [ '${ROOT_FOLDER_HOST}/media/films:/films' ]");
    let store = store_with(json!([]), &[(YAML, &compose)]);
    let media = Some(MediaChoice { path: "library".into(), is_shared: true });
    let mut project = project(&store, &AppChoices { media, ..choices(&[]) }).unwrap();
    assert!(project.demands.is_empty());
    project.lines.last_mut().unwrap().push_str("\n  library: { folder: ./library }");
    let service = declared(&project, store.path());
    assert_eq!(Vec::from_iter(main_part(&service).shared_folders().map(|it| it.as_str())), ["library"]);
}

#[test]
fn a_host_mount_that_the_app_could_turn_into_a_link_needs_consent() {
    let compose =
        with_keys("volumes: [ '${ROOT_FOLDER_HOST}/media:/all', '${ROOT_FOLDER_HOST}/media/a:/a:ro' ]");
    let store = store_with(json!([]), &[(YAML, &compose)]);
    for (is_shared, count) in [(false, 1), (true, 0)] {
        let media = Some(MediaChoice { path: "/mnt/nas".into(), is_shared });
        assert_eq!(project(&store, &AppChoices { media, ..choices(&[]) }).unwrap().demands.len(), count);
    }
}

#[test]
fn a_network_with_the_name_of_another_apps_needs_consent() {
    let store = store_with(
        json!([]),
        &[(YAML, &(with_keys("networks: [ back ]") + "\nnetworks: { back: { driver: bridge } }"))],
    );
    let text = "home: a\nradiators: { a: { heats: room, power: 9 } }\napps: { notes: ./notes, db: ./db }\n";
    for (network, count) in [("notes_back", 1), ("back", 0)] {
        let choices = choices(&[]);
        let mut project = project(&store, &choices).unwrap();
        let files = |path: &str| match path {
            "notes/compose.yaml" => Ok(String::from_utf8_lossy(&project.files["compose.yaml"]).into_owned()),
            "db/compose.yaml" => Ok(format!(
                "services: {{ db: {{ image: db, networks: [ {network} ] }} }}\nnetworks: {{ {network}: {{ external: true }} }}"
            )),
            _ => thermidor_yaml::no_files(path),
        };
        let (home, _) = thermidor_yaml::parse(text, "home.yaml", &Default::default(), &files)
            .unwrap_or_else(|e| panic!("{e}"));
        project.demand_shared_networks(&choices.name, &home);
        assert_eq!(project.demands.len(), count, "{network}");
    }
}

/// Packs the entry with one more file, whose path the archive's writer does not check.
fn archive(store: &TempDir, path: &str, size: u64) -> Vec<u8> {
    let mut tar = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    tar.append_dir_all("store-main", store.path()).unwrap();
    let mut header = tar::Header::new_gnu();
    let path = format!("store-main/apps/notes/{path}");
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_size(size);
    header.set_cksum();
    tar.append(&header, std::io::empty()).unwrap();
    tar.into_inner().unwrap().finish().unwrap()
}

#[test]
fn an_archive_is_downloaded_once_and_its_paths_and_size_are_checked() {
    let long = format!("data/{}", "a".repeat(150));
    let store = store_with(json!([]), &[(YAML, PLAIN), (&long, "x")]);
    let cache = tempfile::tempdir().unwrap();
    let packed = archive(&store, "data/a", 0);

    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/store.tar.gz", server.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut client = server.accept().unwrap().0;
        BufReader::new(&client).lines().find(|line| line.as_ref().unwrap().is_empty());
        client.write_all(&[b"HTTP/1.0 200 OK\r\n\r\n", &packed[..]].concat()).unwrap();
    });

    let open = |given: &str| Store::open(given, cache.path(), cache.path()).unwrap();
    assert_eq!(open(&url).apps().unwrap()[0].title, "Notes [2J services:");
    assert_eq!(open(&url).entry("notes").unwrap().unwrap().files[&long], b"x");

    for (path, size, reason) in
        [("data/../../a", 0, "not a plain file"), ("data/a", 2 << 30, "more than 1024 MiB")]
    {
        fs::write(cache.path().join("bad"), archive(&store, path, size)).unwrap();
        assert!(open("bad").entry("notes").err().unwrap().to_string().contains(reason), "{reason}");
    }
}

#[test]
fn a_repository_stands_for_its_archive_and_plain_http_is_refused() {
    assert_eq!(archive_url("https://github.com/a/b.git").unwrap().path(), "/a/b/archive/HEAD.tar.gz");
    assert_eq!(archive_url("https://github.com/a/b/tree/next").unwrap().path(), "/a/b/archive/next.tar.gz");
    assert!(archive_url("http://store.example/a.tar.gz").is_err());
}

#[test]
fn an_app_without_pages_publishes_its_port_unless_it_needs_a_web_server() {
    let compose = json!({ "services": [{ "name": "main", "image": "notes", "isMain": true }] }).to_string();
    for needs_site in [false, true] {
        let config = json!({ "port": 6167, "no_gui": true, "exposable": true, "force_expose": needs_site })
            .to_string();
        let store = store_with(json!([]), &[("config.json", &config), ("docker-compose.json", &compose)]);
        let entry = Store::open(".", store.path(), store.path()).unwrap().entry("notes").unwrap().unwrap();
        assert_eq!(entry.offer.has_site, needs_site);
        assert_eq!(entry.has_site_and_port_in_scripts(), !needs_site);

        let both = project(&store, &AppChoices { keeps_port: true, ..choices(&[]) }).unwrap();
        let both = declared(&both, tempfile::tempdir().unwrap().path());
        assert_eq!((both.web[0].port, main_part(&both).ports[0].published), (6167, 6167));

        let choices = AppChoices { site: needs_site.then(|| "notes.lan".into()), ..choices(&[]) };
        let service = declared(&project(&store, &choices).unwrap(), store.path());
        let port = if needs_site { service.web[0].port } else { main_part(&service).ports[0].target };
        assert_eq!(port, 6167);
    }
}

#[test]
fn a_removed_app_gets_its_kept_secrets_and_names_those_that_are_gone() {
    let fields = json!([
        { "type": "random", "env_variable": "KEY" },
        { "type": "password", "env_variable": "PASS", "required": true },
    ]);
    let compose = with_keys("environment: { KEY: '${KEY}', DB: 'pg://a:${KEY}@db', LOGIN: 'marie:${PASS}' }");
    let store = store_with(fields, &[(YAML, &compose)]);
    let first = project(&store, &choices(&[("PASS", "sesame")])).unwrap();
    declared(&first, store.path());

    let mut kept = AppChoices { kept_secrets: first.secrets.keys().cloned().collect(), ..choices(&[]) };
    let again = project(&store, &kept).unwrap();
    assert!(again.secrets.is_empty() && again.is_in(&store.path().join("notes")));
    assert_eq!((&again.lines, &again.kept_secrets), (&first.lines, &kept.kept_secrets));

    kept.kept_secrets.remove("apps/notes/db");
    let lacking = project(&store, &kept).unwrap();
    assert_eq!(Vec::from_iter(&lacking.made_up_secrets), ["apps/notes/db"]);
    assert!(!lacking.secrets["apps/notes/db"].contains("kept-"));
}

#[test]
fn a_removed_app_gets_its_former_images_and_another_app_does_not_get_its_data() {
    let store = store_with(json!([]), &[(YAML, &PLAIN.replace("image: notes", "image: 'notes:2'"))]);
    let had =
        |image: &str| AppChoices { kept_images: [("main".into(), image.into())].into(), ..choices(&[]) };

    let again = project(&store, &had("notes:1")).unwrap();
    let compose = String::from_utf8_lossy(&again.files["compose.yaml"]);
    assert!(compose.contains("notes:1") && !compose.contains("notes:2"), "{compose}");
    assert!(again.notes[0].contains("put notes:2 into"), "{:?}", again.notes);
    assert!(project(&store, &had("wiki:1")).is_err_and(|e| e.to_string().contains("another app")));

    declared(&again, store.path());
    let folder = store.path().join("notes");
    assert!(again.is_in(&folder));
    fs::write(folder.join("compose.override.yaml"), "").unwrap();
    assert!(!again.is_in(&folder));
}
