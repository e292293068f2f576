//! `.dockerignore`: files of a build context that must not get into the image, such as keys.

use glob::{MatchOptions, Pattern};
use std::io;
use std::path::Path;

/// `*` and `?` match no `/`, and also names that begin with a dot.
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// The rules of a context. The last one that matches a path decides.
#[derive(Default)]
pub(super) struct Dockerignore(Vec<Rule>);

struct Rule {
    pattern: Pattern,
    /// Whether the line begins with `!`.
    is_exception: bool,
}

impl Dockerignore {
    /// Reads the file of a context; without one nothing is excluded.
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        match thermidor_host::limited_file::read(&folder.join(".dockerignore"), 1) {
            Ok(bytes) => Self::parse(&String::from_utf8_lossy(&bytes)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(e) => Err(io::Error::new(e.kind(), format!(".dockerignore: {e}"))),
        }
    }

    fn parse(text: &str) -> io::Result<Self> {
        let text = text.trim_start_matches('\u{feff}');
        let mut rules = Vec::new();
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.starts_with('#')) {
            let line = line.trim();
            let (is_exception, pattern) = match line.strip_prefix('!') {
                Some(rest) => (true, rest.trim()),
                None => (false, line),
            };
            let pattern = pattern.trim_start_matches("./").trim_matches('/');
            if pattern.is_empty() || pattern == "." {
                continue;
            }

            // Docker also takes `**` within a name, where it means no more than `*`.
            let pattern = Pattern::new(pattern)
                .or_else(|_| Pattern::new(&pattern.replace("**", "*")))
                .map_err(|e| io::Error::other(format!(".dockerignore, line {}: {e}", number + 1)))?;
            rules.push(Rule { pattern, is_exception });
        }
        Ok(Self(rules))
    }

    pub(super) fn has_exceptions(&self) -> bool {
        self.0.iter().any(|rule| rule.is_exception)
    }

    /// Whether a path below the context is left out. A rule also holds for everything below what it names. The build
    /// needs its Dockerfile in any case.
    pub(super) fn excludes(&self, path: &Path) -> bool {
        let matches = |rule: &&Rule| {
            let mut all = path.ancestors().filter(|part| !part.as_os_str().is_empty());
            all.any(|part| rule.pattern.matches_path_with(part, OPTIONS))
        };
        let is_dockerfile =
            path.file_name().is_some_and(|name| name.to_string_lossy().contains("Dockerfile"));
        !is_dockerfile && self.0.iter().rev().find(matches).is_some_and(|rule| !rule.is_exception)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockerignore_excludes_paths_like_docker() {
        let rules = "# secrets\n.env\n/keys/\n**.log\n**/*.tmp\nnode_modules\n!node_modules/kept\n\n!*.md\nREADME.md\n";
        let rules = Dockerignore::parse(&rules.replace('\n', "\r\n")).unwrap();

        let excluded =
            [".env", "keys", "keys/web.pem", "a.log", "a/b/c.tmp", "c.tmp", "node_modules/x/y", "README.md"];
        for path in excluded {
            assert!(rules.excludes(Path::new(path)), "{path}");
        }
        for path in ["src/.env", "src/keys", "src/a.log", "node_modules/kept/x", "NEWS.md", "Dockerfile"] {
            assert!(!rules.excludes(Path::new(path)), "{path}");
        }
        assert!(rules.has_exceptions());

        let refused = Dockerignore::parse("ok\n[a\n").err().unwrap().to_string();
        assert!(refused.starts_with(".dockerignore, line 2"), "{refused}");
    }
}
