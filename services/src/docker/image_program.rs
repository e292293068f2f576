//! Reads the processor of an image's program from its ELF header. An image that was cross-compiled often has the label
//! of the machine that built it.

use super::{Engine, EngineError};
use bollard::query_parameters::DownloadFromContainerOptionsBuilder;
use futures::TryStreamExt;
use serde_json::Value;
use std::collections::HashMap;
use std::io::Read;
use std::path::{Path, PathBuf};

/// How much of an archive is read. That is enough for the headers and the first bytes of its first file.
const HEAD_BYTES: usize = 16 << 10;

/// How many symbolic links are followed at most.
const LINKS_MAX: usize = 8;

#[derive(Debug, PartialEq, Eq)]
enum FileKind {
    Link(PathBuf),
    /// A compiled program, with its processor as registries name it.
    Program(&'static str),
}

impl Engine {
    /// The processor of the image's command, or else of its shell. Returns `None` if neither is a compiled program.
    pub(super) async fn processor_of_program(
        &self,
        image: &str,
        config: &Value,
    ) -> Result<Option<&'static str>, EngineError> {
        let what = format!("read the program of image {image}");
        let name = format!("thermidor-inspect.{}", blake3::hash(image.as_bytes()).to_hex());
        let _image_lock = self.lock_of_image(&name).lock_owned().await;

        self.create_unstarted(&name, HashMap::new(), image, &what).await?;
        let found = self.first_program(&name, program_paths(config), &what).await;
        self.remove_named(&name, &name, true).await?;
        found
    }

    async fn first_program(
        &self,
        container: &str,
        paths: Vec<PathBuf>,
        what: &str,
    ) -> Result<Option<&'static str>, EngineError> {
        for mut path in paths {
            for _ in 0..LINKS_MAX {
                match kind_of(&self.head_of_archive(container, &path, what).await?) {
                    Some(FileKind::Program(processor)) => return Ok(Some(processor)),
                    Some(FileKind::Link(target)) => path.set_file_name(target),
                    None => break,
                }
            }
        }
        Ok(None)
    }

    /// Downloads the beginning of a file's archive. The result is empty if the container has no such file.
    async fn head_of_archive(
        &self,
        container: &str,
        path: &Path,
        what: &str,
    ) -> Result<Vec<u8>, EngineError> {
        let options = DownloadFromContainerOptionsBuilder::default().path(&path.to_string_lossy()).build();
        let mut chunks = self.client().await?.download_from_container(container, Some(options));

        let mut head = Vec::new();
        while head.len() < HEAD_BYTES {
            match self.call(what, self.config.limits.action, chunks.try_next()).await {
                Ok(Some(chunk)) => head.extend_from_slice(&chunk),
                Err(e) if !e.is_status(404) => return Err(e),
                _ => break,
            }
        }
        Ok(head)
    }
}

/// Where the command of an image with these settings may be, and then its shell.
fn program_paths(config: &Value) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    if let Some(command) = config["Entrypoint"][0].as_str().or(config["Cmd"][0].as_str()) {
        let mut variables = config["Env"].as_array().into_iter().flatten();
        let folders = if command.contains('/') {
            config["WorkingDir"].as_str()
        } else {
            variables.find_map(|variable| variable.as_str()?.strip_prefix("PATH="))
        };
        paths.extend(
            folders.unwrap_or("/").split(':').map(|folder| Path::new("/").join(folder).join(command)),
        );
    }
    paths.push("/bin/sh".into());
    paths
}

/// What the first file of an archive is, or `None` if it is something else, such as a script.
fn kind_of(archive: &[u8]) -> Option<FileKind> {
    let mut archive = tar::Archive::new(archive);
    let mut file = archive.entries().ok()?.next()?.ok()?;
    if let Some(target) = file.link_name().ok()? {
        return Some(FileKind::Link(target.into_owned()));
    }

    let mut header = [0; 20];
    file.read_exact(&mut header).ok()?;
    let processor = match u16::from_le_bytes([header[18], header[19]]) {
        3 => "386",
        40 => "arm",
        62 => "amd64",
        183 => "arm64",
        _ => "other",
    };
    header.starts_with(b"\x7fELF").then_some(FileKind::Program(processor))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_command_is_looked_for_where_the_engine_would_find_it() {
        let paths = |command: &str| {
            let env = ["A=b", "PATH=/opt:/bin"];
            program_paths(&json!({ "Entrypoint": [command], "Cmd": ["x"], "WorkingDir": "/app", "Env": env }))
        };
        assert_eq!(paths("/serve"), ["/serve", "/bin/sh"].map(PathBuf::from));
        assert_eq!(paths("./serve"), ["/app/serve", "/bin/sh"].map(PathBuf::from));
        assert_eq!(paths("serve"), ["/opt/serve", "/bin/serve", "/bin/sh"].map(PathBuf::from));
    }

    #[test]
    fn the_head_of_an_archive_tells_programs_from_links_and_scripts() {
        let kind = |name: &str| {
            let tar = std::process::Command::new("tar").args(["-cC", "/bin", name]).output().unwrap().stdout;
            kind_of(&tar[..2048])
        };
        let own = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
        assert_eq!(kind("dash"), Some(FileKind::Program(own)));
        assert_eq!(kind("sh"), Some(FileKind::Link("dash".into())));
        assert_eq!((kind("zcat"), kind_of(&[])), (None, None));
    }
}
