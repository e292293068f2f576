//! The kernel's hardware monitors and thermal zones. They are found by name each time, because their numbers change
//! when a machine or a driver starts. Everything here blocks.

use super::quantity::Quantity;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_model::spec::SensorSpec;

/// Returns the devices of a class in the order of their names, or none if the kernel does not have the class.
pub(super) fn devices(sysfs: &Path, class: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(sysfs.join("class").join(class)).into_iter().flatten().flatten();
    let mut devices: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    devices.sort();
    devices
}

/// Returns `None` if the device does not have the attribute, or can't report it now.
pub(super) fn attribute(device: &Path, name: &str) -> Option<String> {
    std::fs::read_to_string(device.join(name)).ok().map(|text| text.trim().to_owned())
}

/// Returns a chip's inputs of a kind, such as `temp1` and `temp2`, in the order of their numbers.
pub(super) fn inputs(chip: &Path, kind: &str) -> Vec<String> {
    let number = |entry: std::fs::DirEntry| -> Option<u32> {
        let name = entry.file_name().into_string().ok()?;
        let (number, item) = name.strip_prefix(kind)?.split_once('_')?;
        if item == "input" || item == "average" { number.parse().ok() } else { None }
    };

    let mut numbers: Vec<u32> =
        std::fs::read_dir(chip).into_iter().flatten().flatten().filter_map(number).collect();
    numbers.sort_unstable();
    numbers.dedup();
    numbers.into_iter().map(|number| format!("{kind}{number}")).collect()
}

/// Returns the number of a monitor's input or of a zone, followed by its unit.
pub(super) fn read(sysfs: &Path, source: &SensorSpec, quantity: Quantity) -> io::Result<String> {
    let (kind, per_unit, unit) = match (source, quantity) {
        (SensorSpec::Hwmon { .. }, Quantity::Humidity) => ("humidity", 1e3, "%"),
        (SensorSpec::Hwmon { .. }, Quantity::Power) => ("power", 1e6, "W"),
        (_, Quantity::Temperature) => ("temp", 1e3, "°C"),
        _ => return Err(io::Error::other(format!("it does not measure {}", quantity.noun()))),
    };

    let file = match source {
        SensorSpec::Hwmon { chip, input } => {
            input_file(&find_device(sysfs, "hwmon", "name", chip)?, kind, input)?
        }
        SensorSpec::Thermal { zone } => find_device(sysfs, "thermal", "type", zone)?.join("temp"),
        _ => return Err(io::Error::other("it is no sensor of the kernel")),
    };

    let number: f64 = std::fs::read_to_string(file)?.trim().parse().map_err(io::Error::other)?;
    Ok(format!("{} {unit}", number / per_unit))
}

/// Returns the first device whose attribute `key` is `name`.
fn find_device(sysfs: &Path, class: &str, key: &str, name: &str) -> io::Result<PathBuf> {
    let mut others = Vec::new();
    // Fans and processors are in the class `thermal` too, as cooling devices.
    for device in devices(sysfs, class).into_iter().filter(|device| !device.join("cur_state").exists()) {
        match attribute(&device, key) {
            Some(its) if its == name => return Ok(device),
            other => others.extend(other),
        }
    }
    Err(io::Error::other(format!("this machine does not have it; it has {}", list(others))))
}

fn input_file(chip: &Path, kind: &str, wanted: &str) -> io::Result<PathBuf> {
    let mut others = Vec::new();
    for input in inputs(chip, kind) {
        let label = attribute(chip, &format!("{input}_label"));
        if wanted.is_empty() || input == wanted || label.as_deref() == Some(wanted) {
            let file = chip.join(format!("{input}_input"));
            return Ok(if file.exists() { file } else { chip.join(format!("{input}_average")) });
        }
        others.push(label.unwrap_or(input));
    }

    let wanted = if wanted.is_empty() { kind } else { wanted };
    Err(io::Error::other(format!("it has no input `{wanted}`; it has {}", list(others))))
}

fn list(mut names: Vec<String>) -> String {
    names.sort();
    names.dedup();
    if names.is_empty() { "none".into() } else { names.join(", ") }
}
