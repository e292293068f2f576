//! What `apply` has read is written out elsewhere, and is read from there as the same declaration.

use super::*;
use crate::change::home_yaml::source_tree::SourceTree;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use thermidor_model::spec::SHELL_FILE;
use thermidor_model::state::Declared;

const HEAD: &str = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\n";

struct AppliedHome {
    declared: Declared,
    sources: SourceFiles,
    packed: BTreeMap<String, SharedBytes>,
}

/// Reads a home.yaml as `apply` does, in a shell with these variables.
fn applied(file: &Path, shell: &[(&str, &str)]) -> AppliedHome {
    let shell = shell.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let text = read(file).unwrap();
    let reader = HomeReader::in_shell(file, shell).unwrap();
    let parsed = reader.parse(&text).unwrap();
    let sources = reader.sources(&text, &parsed);

    let mut spec = parsed.spec;
    let mut packed = pack_contexts(file, &mut spec).unwrap();
    let nowhere = Paths { data: "/nowhere/data".into(), run: "/nowhere/run".into() };
    packed.extend(AppFolders::of(&nowhere, file, &mut spec, None).unwrap().archives);
    AppliedHome { declared: Declared { revision: 1, text, spec }, sources, packed }
}

impl AppliedHome {
    fn write(&self, folder: &Path) -> anyhow::Result<PathBuf> {
        let packed = |hash: &str| self.packed.get(hash).map(|bytes| bytes.to_vec());
        SourceTree::of(&self.declared, &self.sources, &packed)?.write(folder)
    }

    /// Writes the home's files out, and reads them in a shell that has nothing but another `HOME`.
    fn assert_comes_back(&self, folder: &Path) -> PathBuf {
        let file = self.write(folder).unwrap();
        let again = applied(&file, &[("HOME", "/home/other")]);
        assert_eq!(again.declared, self.declared);
        assert_eq!(SourceFiles { folder: self.sources.folder.clone(), ..again.sources }, self.sources);
        file
    }
}

fn write_all(folder: &Path, files: &[(&str, &str)]) {
    for (path, text) in files {
        fs::create_dir_all(folder.join(path).parent().unwrap()).unwrap();
        fs::write(folder.join(path), text).unwrap();
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn every_kind_of_file_comes_back_and_only_the_variables_of_the_shell_that_matter() {
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let home = format!(
        "{HEAD}apps: {{ wiki: ../wiki }}\nservices:\n  site: {{ build: ./site, env_file: site.env }}\n  \
         mail:\n    recipe: mail\n    volumes: [ mail ]\n    settings:\n      domain: $DOMAIN\n      \
         certificate: {{ chain: tls/chain.pem, key: tls/key.pem }}\nvolumes: {{ mail: {{}} }}\n"
    );
    let compose = "include: [ more/compose.yaml ]\nservices:\n  web:\n    image: x\n    \
                   environment: [ \"A=$DB_PASSWORD\", ODD, PATH=/bin ]\n    volumes: [ \"./conf:/conf:ro\" ]\n";
    let made = rcgen::generate_simple_self_signed(["mail.example.org".to_owned()]).unwrap();
    let files = [
        ("home/maison.yaml", home.as_str()),
        ("home/.env", "DOMAIN=example.org\n"),
        ("home/site.env", "B=1\n"),
        ("home/site/Dockerfile", "FROM x\n"),
        ("home/site/run", "#!/bin/sh\n"),
        ("home/site/.dockerignore", ".dockerignore\nlib\n!lib/kept\n"),
        ("home/site/lib/kept", "kept"),
        ("home/tls/chain.pem", &made.cert.pem()),
        ("home/tls/key.pem", &made.signing_key.serialize_pem()),
        ("home/unread.txt", "none of the home's business"),
        ("wiki/compose.yaml", compose),
        ("wiki/compose.override.yaml", "services: { web: { user: me } }\n"),
        ("wiki/more/compose.yaml", "services: { db: { image: y } }\n"),
        ("wiki/.env", "DB_PASSWORD=hunter2\n"),
        ("wiki/conf/a.conf", "listen 80;\n"),
    ];

    write_all(old.path(), &files);
    set_mode(&old.path().join("home/site/run"), 0o755);
    set_mode(&old.path().join("wiki/conf/a.conf"), 0o640);
    symlink("a.conf", old.path().join("wiki/conf/b.conf")).unwrap();

    let odd = "a \"b\" 'c' $HOME ${d} \\n \\\n # e\r";
    let shell = [("ODD", odd), ("PATH", "/usr/bin"), ("HOME", "/home/marie"), ("OTHER_TOKEN", "private")];
    let before = applied(&old.path().join("home/maison.yaml"), &shell);
    assert_eq!(Vec::from_iter(before.sources.shell.keys()), ["ODD"]);

    let file = before.assert_comes_back(new.path());
    assert_eq!(file, new.path().canonicalize().unwrap().join("home/maison.yaml"));
    for (path, text) in files {
        let expected = (path != "home/unread.txt").then_some(text);
        assert_eq!(fs::read_to_string(new.path().join(path)).ok().as_deref(), expected, "{path}");
    }

    let mode = |path: &str| new.path().join(path).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(["wiki/.env", "home/tls/key.pem", "wiki/conf/a.conf"].map(mode), [0o600, 0o600, 0o640]);
}

#[test]
fn a_project_that_is_built_from_the_folder_of_home_yaml_keeps_its_name_and_its_context() {
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let folder = old.path().join("blog");
    let home = format!("{HEAD}apps: {{ wiki: . }}\n");
    write_all(&folder, &[("home.yaml", &home), ("Dockerfile", "FROM x\n"), ("private/env", "PW=hunter2\n")]);
    write_all(&folder, &[(".dockerignore", "private\n")]);
    symlink("private/env", folder.join(".env")).unwrap();
    let compose =
        "\u{feff}services: { a: { build: ., command: $PW, volumes: [ \"db:/db\" ] } }\nvolumes: { db: }";
    fs::write(folder.join("compose.yaml"), Vec::from_iter(compose.encode_utf16().flat_map(u16::to_le_bytes)))
        .unwrap();

    let before = applied(&folder.join("home.yaml"), &[]);
    assert_eq!(before.declared.spec.services["wiki"].app.as_ref().unwrap().project, "blog");
    assert!(before.assert_comes_back(&new.path().join("copy")).with_file_name(SHELL_FILE).is_file());
}

#[test]
fn a_file_with_an_absolute_path_goes_back_there_and_none_is_replaced() {
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let marie = old.path().join("marie");
    let env = old.path().join("marie/wiki/.env");
    let home = format!("{HEAD}apps: {{ wiki: ~/wiki }}\n");
    let compose = "services: { a: { image: x, command: $PW } }\n";
    write_all(old.path(), &[("home/home.yaml", &home), ("marie/wiki/compose.yaml", compose)]);
    fs::write(&env, "PW=hunter2\n").unwrap();

    let before = applied(&old.path().join("home/home.yaml"), &[("HOME", marie.to_str().unwrap())]);
    fs::remove_dir_all(&marie).unwrap();
    before.assert_comes_back(&new.path().join("first"));

    let refused = before.write(&new.path().join("first")).unwrap_err();
    assert!(refused.to_string().contains("is not empty"), "{refused}");

    fs::write(&env, "PW=edited\n").unwrap();
    before.write(&new.path().join("second")).unwrap();
    assert_eq!(fs::read_to_string(&env).unwrap(), "PW=edited\n");
    let copy = new.path().join("second/elsewhere").join(env.strip_prefix("/").unwrap());
    assert_eq!(fs::read_to_string(&copy).unwrap(), "PW=hunter2\n");
    assert!(!copy.with_file_name("compose.yaml").exists(), "that one is as it was applied");
}

#[test]
fn files_that_do_not_fit_into_the_state_are_left_out_and_the_others_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let home = format!("{HEAD}services: {{ a: {{ image: x, env_file: [ a, b, c, small ] }} }}\n");
    let long = |bytes: usize| format!("#{}\n", "x".repeat(bytes));
    let files = [("a", long(800_000)), ("b", long(900_000)), ("c", long(700_000)), ("small", "A=1\n".into())];
    files.iter().for_each(|(path, text)| write_all(dir.path(), &[(path, text)]));
    write_all(dir.path(), &[("home.yaml", &home)]);

    let kept = applied(&dir.path().join("home.yaml"), &[]).sources;
    assert_eq!(Vec::from_iter(kept.files.keys()), ["a", "c", "small"]);
}
