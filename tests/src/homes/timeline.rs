//! The logs of a radiator, with the time of each line.

use jiff::Timestamp;
use std::fs;
use thermidor_lab::Radiator;

/// A time in Unix milliseconds, and what happened then.
pub type Line = (i64, String);

/// The lines of a radiator's logs that begin with a time.
pub fn logged(radiator: &Radiator) -> Vec<Line> {
    let entries = |folder: &str| fs::read_dir(radiator.dir().join(folder)).into_iter().flatten().flatten();
    let of_units = entries("logs").map(|file| (file.file_name(), file.path()));
    let of_volumes = entries("data/volumes").map(|folder| (folder.file_name(), folder.path().join("log")));

    let mut lines = Vec::new();
    for (name, path) in of_units.chain(of_volumes) {
        let source = format!("{}/{}", radiator.name(), name.to_string_lossy());
        let bytes = fs::read(path).unwrap_or_default();
        for line in String::from_utf8_lossy(&bytes).lines() {
            if let Some((time, text)) = line.split_once(' ')
                && let Ok(time) = time.parse::<Timestamp>()
            {
                lines.push((time.as_millisecond(), format!("{source} {text}")));
            }
        }
    }
    lines
}
