//! Finds out whether a Dockerfile was written for BuildKit, and what Docker's legacy builder can do about that.

use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

/// The options of `RUN`, `COPY` and `ADD` that Docker's legacy builder knows.
const LEGACY_OPTIONS: [&str; 2] = ["--from", "--chown"];

/// The arguments that BuildKit sets by itself, each with the prefixes `TARGET` and `BUILD`.
const PLATFORM_ARGS: [&str; 4] = ["PLATFORM", "OS", "ARCH", "VARIANT"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum BuildKitNeed {
    Nothing,
    /// The legacy builder may do, if it is given the platform.
    Preferred,
    /// The Dockerfile needs BuildKit for this instruction.
    Required(String),
}

/// The text of a Dockerfile in a packed context. It is empty if the file is missing, which the builder reports.
pub(super) fn read(context: &[u8], dockerfile: &str) -> io::Result<String> {
    let wanted: PathBuf =
        Path::new(dockerfile).components().filter(|part| *part != Component::CurDir).collect();

    let mut archive = tar::Archive::new(context);
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.path()? == wanted {
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes)?;
            return Ok(String::from_utf8_lossy_owned(bytes));
        }
    }
    Ok(String::new())
}

pub(super) fn need_of(text: &str) -> BuildKitNeed {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let joined = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    if let Some(what) = joined.lines().find_map(only_for_buildkit) {
        return BuildKitNeed::Required(what);
    }

    let mut head = text.lines().map_while(|line| line.trim().strip_prefix('#'));
    let has_syntax = head.any(|line| line.split('=').next().is_some_and(|key| key.trim() == "syntax"));
    if has_syntax || !platform_args(text, None).is_empty() {
        BuildKitNeed::Preferred
    } else {
        BuildKitNeed::Nothing
    }
}

/// Returns the verb of an instruction with the option or here-document that only BuildKit knows, if it has one.
fn only_for_buildkit(instruction: &str) -> Option<String> {
    let mut words = instruction.split_whitespace();
    let verb = words.next()?.to_ascii_uppercase();
    if !["RUN", "COPY", "ADD"].contains(&verb.as_str()) {
        return None;
    }

    let options = words.clone().take_while(|word| word.starts_with("--"));
    let mut names = options.filter_map(|option| option.split('=').next());
    let is_heredoc = |word: &&str| {
        let name = word.strip_prefix("<<").map(|rest| rest.trim_start_matches(['-', '"', '\'']));
        name.is_some_and(|name| name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_'))
    };
    let what = names.find(|name| !LEGACY_OPTIONS.contains(name)).or_else(|| words.find(is_heredoc))?;
    Some(format!("{verb} {what}"))
}

/// Those of BuildKit's own arguments that a Dockerfile names, with their values.
pub(super) fn platform_args(text: &str, target: Option<&str>) -> Vec<(String, String)> {
    let own = match std::env::consts::ARCH {
        "x86_64" => "linux/amd64".to_owned(),
        "aarch64" => "linux/arm64".to_owned(),
        "arm" => "linux/arm/v7".to_owned(),
        other => format!("linux/{other}"),
    };

    let mut args = Vec::new();
    for (side, platform) in [("TARGET", target.unwrap_or(&own)), ("BUILD", own.as_str())] {
        let values = [platform].into_iter().chain(platform.split('/')).chain([""]);
        args.extend(
            PLATFORM_ARGS.iter().zip(values).map(|(name, value)| (format!("{side}{name}"), value.to_owned())),
        );
    }
    args.retain(|(name, _)| text.contains(name.as_str()));
    args
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::pack_context;

    #[test]
    fn only_what_the_first_builder_refuses_requires_buildkit() {
        for (text, what) in [
            ("RUN --mount=type=cache,target=/a make", "RUN --mount"),
            ("copy --from=a \\\n  # why\n  --chmod=755 b c", "COPY --chmod"),
            ("COPY --link a b", "COPY --link"),
            ("RUN cat <<-'EOF' > a\nb\nEOF", "RUN <<-'EOF'"),
        ] {
            assert_eq!(need_of(&format!("FROM a\n{text}\n")), BuildKitNeed::Required(what.into()));
        }

        for text in ["# syntax = docker/dockerfile:1\nFROM a", "FROM a\nARG TARGETARCH"] {
            assert_eq!(need_of(text), BuildKitNeed::Preferred, "{text}");
        }

        let plain =
            "FROM --platform=linux/amd64 a\n# RUN --mount=b\nCOPY --chown=1 a b\nRUN ls --all $((1 <<2))";
        assert_eq!(need_of(plain), BuildKitNeed::Nothing);
    }

    #[test]
    fn the_first_builder_gets_the_platform_where_it_is_named() {
        let args = platform_args("ARG TARGETARCH TARGETVARIANT", Some("linux/arm64"));
        assert_eq!(
            args,
            [("TARGETARCH".to_owned(), "arm64".to_owned()), ("TARGETVARIANT".to_owned(), String::new())]
        );
    }

    #[test]
    fn the_dockerfile_is_found_in_its_context() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("docker")).unwrap();
        std::fs::write(dir.path().join("docker/app"), "FROM a").unwrap();
        let context = pack_context(dir.path()).unwrap();
        assert_eq!(read(&context, "./docker/app").unwrap(), "FROM a");
        assert_eq!(read(&context, "Dockerfile").unwrap(), "");
    }
}
