//! The recipe for BOINC, volunteer computing: Debian's client, which runs only as long as a lease is renewed. It is
//! filler, not a service: each radiator has its own, with its data in a local folder.

use super::image_context::{Asset, image};
use crate::docker::{BindMount, ContainerSpec, ImageSource, PIDS_MAX, Reach, memory_of_machine};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_host::durable_file;
use thermidor_model::ServiceName;

/// The user and the group in the container.
pub const USER: u32 = 5010;

/// The beginnings of the client's messages that say nothing about why it has no work.
const ROUTINE_PREFIXES: [&str; 10] = [
    "Project requested delay",
    "Sending scheduler request",
    "Scheduler request completed",
    "Requesting new tasks",
    "Not requesting tasks",
    "Fetching scheduler list",
    "Master file download succeeded",
    "General prefs",
    "Host location",
    "URL ",
];

/// An account at a project. It has no `Debug`, because both parts are secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct BoincAccount {
    /// The project's URL.
    pub project: String,
    /// The account key, or the weak one.
    pub key: String,
}

impl BoincAccount {
    /// The client's account file.
    fn file(&self) -> io::Result<String> {
        let project = self.project.trim();
        let key = self.key.trim();
        let is_plain = |text: &str| {
            (1..256).contains(&text.len()) && text.chars().all(|c| c.is_ascii_graphic() && !"<>&".contains(c))
        };

        if !is_plain(project) || !["http://", "https://"].iter().any(|start| project.starts_with(start)) {
            return Err(io::Error::other(
                "its secret `project` is not a URL such as https://einsteinathome.org/: set it again with \
                 `thermidor secret set`",
            ));
        }
        if !is_plain(key) {
            return Err(io::Error::other(
                "its secret `key` is not an account key: set it again with `thermidor secret set`",
            ));
        }

        Ok(format!(
            "<account>\n<master_url>{project}</master_url>\n<authenticator>{key}</authenticator>\n</account>\n"
        ))
    }
}

pub fn boinc_image() -> ImageSource {
    let asset = |path, bytes: &'static [u8]| Asset { path, bytes, executable: path == "entrypoint" };
    image(
        "boinc",
        &[
            asset("Dockerfile", include_bytes!("../../boinc/Dockerfile")),
            asset("entrypoint", include_bytes!("../../boinc/entrypoint")),
            asset("cc_config.xml", include_bytes!("../../boinc/cc_config.xml")),
            asset("global_prefs_override.xml", include_bytes!("../../boinc/global_prefs_override.xml")),
        ],
    )
}

/// The folders of a radiator's BOINC. Both must lie in folders that only root can enter.
#[derive(Debug, Clone)]
pub struct BoincFolders {
    /// The project's programs and tasks.
    pub data: PathBuf,
    /// The folder with the account and the lease, on a memory file system.
    pub config: PathBuf,
}

impl BoincFolders {
    /// Creates both folders, and writes the account.
    pub fn prepare(&self, account: &BoincAccount) -> io::Result<()> {
        self.write("account.xml", &account.file()?)?;
        self.make_data()
    }

    pub(super) fn make_data(&self) -> io::Result<()> {
        durable_file::make_dir(&self.data)?;
        chown(&self.data, Some(USER), Some(USER))
    }

    /// Sets how many tasks the client runs at once. It asks for work accordingly.
    pub fn set_tasks(&self, count: u32) -> io::Result<()> {
        self.write("tasks", &format!("{count}\n"))
    }

    /// The path of the lease. The container ends when this file is missing, or when the time in it has passed.
    pub fn lease(&self) -> PathBuf {
        self.config.join("lease")
    }

    /// Lets the container run for `duration` from now.
    pub fn renew(&self, duration: Duration) -> io::Result<()> {
        let until = Duration::from_nanos(boottime_ns()) + duration;
        self.write("lease", &format!("{}\n", until.as_secs()))
    }

    pub fn remove(&self) -> io::Result<()> {
        durable_file::remove_dir_if_there(&self.config)?;
        durable_file::remove_dir_if_there(&self.data).map(drop)
    }

    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        fs::create_dir_all(&self.config)?;
        fs::set_permissions(&self.config, Permissions::from_mode(0o755))?;
        durable_file::write_atomic_with_mode(&self.config.join(name), text.as_bytes(), 0o644)
    }

    /// Plans the container on these folders.
    pub fn plan(&self) -> ContainerSpec {
        ContainerSpec {
            service: name(),
            image: boinc_image(),
            command: None,
            entrypoint: None,
            environment: BTreeMap::new(),
            ports: vec![],
            mounts: vec![
                BindMount::plain(&self.data, "/srv/boinc", false),
                BindMount::plain(&self.config, "/etc/thermidor", true),
            ],
            tmpfs: BTreeMap::from([("/tmp".to_owned(), "size=64m,mode=1777".to_owned())]),
            healthcheck: None,
            user: Some(format!("{USER}:{USER}")),
            working_dir: None,
            init: false,
            hostname: "boinc".into(),
            // The client's preferences keep its tasks a little below this.
            memory_max_bytes: memory_of_machine().map(|bytes| bytes / 3),
            cpus_max: None,
            pids_max: PIDS_MAX,
            capabilities: vec![],
            read_only_root: true,
            stop_grace_s: 10,
            reach: Reach::Internet,
        }
    }
}

/// The name of this filler at the engine.
pub fn name() -> ServiceName {
    ServiceName::new("boinc").expect("it is a valid name")
}

/// Returns the last message in the client's log that concerns the project, without time and project.
pub fn last_project_message(log: &[String]) -> Option<String> {
    let project_message = |line: &String| {
        let (project, message) = line.split_once(" [")?.1.split_once("] ")?;
        let is_news = project != "---" && !ROUTINE_PREFIXES.iter().any(|start| message.starts_with(start));
        is_news.then(|| message.chars().filter(|c| !c.is_control()).take(200).collect::<String>())
    };
    log.iter().rev().find_map(project_message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_secret_is_named_but_not_shown() {
        let file =
            |project: &str, key: &str| BoincAccount { project: project.into(), key: key.into() }.file();
        assert!(file("https://example.org/\n", "12_ab\n").unwrap().contains("<authenticator>12_ab<"));
        for (project, key, named) in
            [("sesame", "1", "`project`"), ("http://x/", "", "`key`"), ("http://x/", "<sesame>", "`key`")]
        {
            let message = file(project, key).unwrap_err().to_string();
            assert!(message.contains(named) && !message.contains("sesame"), "{message}");
        }
    }

    #[test]
    fn the_projects_complaint_is_found_in_the_log() {
        let log = [
            "08-Jan-2026 12:00:00 [http://x/] Invalid or missing account key.",
            "08-Jan-2026 12:00:00 [http://x/] Project requested delay of 3600 seconds",
            "08-Jan-2026 12:00:01 [---] Suspending network activity",
        ]
        .map(String::from);
        assert_eq!(last_project_message(&log).unwrap(), "Invalid or missing account key.");
        assert_eq!(last_project_message(&log[1..]), None);
    }
}
