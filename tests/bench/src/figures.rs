//! Figures with their limits, and the file that stores the last value of each.

use super::spread::Spread;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// A comparison value, measured the same way in the same run.
#[derive(Debug, Clone, PartialEq)]
pub struct Baseline {
    /// The baseline's name, such as `etcd 3.4`.
    pub name: String,
    /// The baseline's value, in the figure's unit.
    pub value: f64,
    pub samples: Vec<f64>,
}

/// A limit for a figure.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Bound {
    /// The value must not be greater.
    AtMost(f64),
    /// The ratio to the comparison value must not be greater.
    RatioAtMost(f64),
    /// The ratio to the comparison value must not be smaller.
    RatioAtLeast(f64),
}

impl Bound {
    /// Whether a figure is within the limit; false if a necessary ratio does not exist.
    pub fn is_met(self, figure: &Figure) -> bool {
        match self {
            Bound::AtMost(most) => figure.value <= most,
            Bound::RatioAtMost(most) => figure.ratio().is_some_and(|ratio| ratio <= most),
            Bound::RatioAtLeast(least) => figure.ratio().is_some_and(|ratio| ratio >= least),
        }
    }
}

impl std::fmt::Display for Bound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Bound::AtMost(most) => write!(f, "<= {most}"),
            Bound::RatioAtMost(most) => write!(f, "<= {most} x"),
            Bound::RatioAtLeast(least) => write!(f, ">= {least} x"),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Figure {
    pub name: &'static str,
    pub value: f64,
    /// The value's unit, such as `s`.
    pub unit: &'static str,
    /// The comparison value, if there is one.
    pub anchor: Option<Baseline>,
    /// The same measurement in a plain folder on the disk, if possible.
    pub plain: Option<Baseline>,
    /// All measurements from which the value was computed.
    pub samples: Vec<f64>,
    /// A goal: it is reported if it is missed.
    pub aim: Option<Bound>,
    /// A requirement: the group fails if it is missed.
    pub required: Option<Bound>,
}

impl Figure {
    /// A figure without a comparison or limits.
    pub fn new(name: &'static str, unit: &'static str, value: f64, samples: Vec<f64>) -> Self {
        Self { name, value, unit, anchor: None, plain: None, samples, aim: None, required: None }
    }

    #[must_use]
    pub fn with_baseline(mut self, name: &str, value: f64, samples: Vec<f64>) -> Self {
        self.anchor = Some(Baseline { name: name.to_owned(), value, samples });
        self
    }

    /// Adds the value of a plain folder.
    #[must_use]
    pub fn with_plain_folder(mut self, value: f64, samples: Vec<f64>) -> Self {
        self.plain = Some(Baseline { name: "a plain folder".to_owned(), value, samples });
        self
    }

    /// Adds a goal.
    #[must_use]
    pub fn with_goal(mut self, aim: Bound) -> Self {
        self.aim = Some(aim);
        self
    }

    /// Adds a requirement.
    #[must_use]
    pub fn with_requirement(mut self, required: Bound) -> Self {
        self.required = Some(required);
        self
    }

    pub fn ratio(&self) -> Option<f64> {
        self.anchor.as_ref().filter(|anchor| anchor.value > 0.0).map(|anchor| self.value / anchor.value)
    }

    pub fn ratio_plain(&self) -> Option<f64> {
        self.plain.as_ref().filter(|plain| plain.value > 0.0).map(|plain| self.value / plain.value)
    }

    /// The spread of the ratios to the baseline. Equally many samples on both sides count as rounds that pair up.
    pub fn ratio_spread(&self) -> Option<Spread> {
        Spread::of_ratios(&self.samples, &self.anchor.as_ref()?.samples)
    }

    pub fn ratio_plain_spread(&self) -> Option<Spread> {
        Spread::of_ratios(&self.samples, &self.plain.as_ref()?.samples)
    }
}

/// A quantile of the samples by nearest rank: 0.5 is the median, 0.99 the 99th percentile.
///
/// # Panics
/// If there are no samples.
pub fn quantile(samples: &[f64], share: f64) -> f64 {
    assert!(!samples.is_empty(), "a quantile of nothing");
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted[rank.clamp(1, sorted.len()) - 1]
}

/// A figure in `figures.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StoredFigure {
    value: f64,
    unit: String,
    anchor: Option<String>,
    anchor_value: Option<f64>,
    ratio: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    plain_value: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ratio_plain: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    spread: Option<Spread>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    anchor_spread: Option<Spread>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ratio_spread: Option<Spread>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    plain_spread: Option<Spread>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ratio_plain_spread: Option<Spread>,
    n: usize,
    commit: String,
    time: String,
    samples: PathBuf,
}

/// The file with a figure's measurements.
#[derive(Serialize)]
struct Samples<'a> {
    unit: &'a str,
    ours: &'a [f64],
    anchor: Option<&'a [f64]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plain: Option<&'a [f64]>,
}

/// `figures.json` and the folder with all samples, both in the build's folder.
#[derive(Debug, Clone)]
pub struct Figures {
    file: PathBuf,
    samples: PathBuf,
}

impl Figures {
    /// Uses the files in this folder (`target`).
    pub fn of(target: &Path) -> Self {
        Self { file: target.join("figures.json"), samples: target.join("bench") }
    }

    /// Removes these figures, so that a failed group leaves no values of an earlier run.
    pub fn remove(&self, names: &[&str]) -> Result<()> {
        let mut stored = self.read()?;
        stored.retain(|name, _| !names.contains(&name.as_str()));
        self.write(&stored)?;

        for name in names {
            let path = self.samples_of(name);
            if path.exists() {
                fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
            }
        }
        Ok(())
    }

    /// Stores figures, after their samples.
    pub fn store(&self, figures: &[Figure], commit: &str, time: &str) -> Result<()> {
        fs::create_dir_all(&self.samples).with_context(|| format!("make {}", self.samples.display()))?;
        let mut stored = self.read()?;
        for figure in figures {
            let path = self.samples_of(figure.name);
            let anchor = figure.anchor.as_ref();
            let plain = figure.plain.as_ref();
            let samples = Samples {
                unit: figure.unit,
                ours: &figure.samples,
                anchor: anchor.map(|anchor| anchor.samples.as_slice()),
                plain: plain.map(|plain| plain.samples.as_slice()),
            };
            replace(&path, &serde_json::to_vec(&samples)?)?;

            let entry = StoredFigure {
                value: figure.value,
                unit: figure.unit.to_owned(),
                anchor: anchor.map(|anchor| anchor.name.clone()),
                anchor_value: anchor.map(|anchor| anchor.value),
                ratio: figure.ratio(),
                plain_value: plain.map(|plain| plain.value),
                ratio_plain: figure.ratio_plain(),
                spread: Spread::of(&figure.samples),
                anchor_spread: anchor.and_then(|anchor| Spread::of(&anchor.samples)),
                ratio_spread: figure.ratio_spread(),
                plain_spread: plain.and_then(|plain| Spread::of(&plain.samples)),
                ratio_plain_spread: figure.ratio_plain_spread(),
                n: figure.samples.len(),
                commit: commit.to_owned(),
                time: time.to_owned(),
                samples: path,
            };
            stored.insert(figure.name.to_owned(), entry);
        }
        self.write(&stored)
    }

    fn samples_of(&self, name: &str) -> PathBuf {
        self.samples.join(format!("{name}.json"))
    }

    fn read(&self) -> Result<BTreeMap<String, StoredFigure>> {
        let bytes = match fs::read(&self.file) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
            Err(e) => return Err(e).with_context(|| format!("read {}", self.file.display())),
        };
        let damaged = || format!("{} is damaged: remove it", self.file.display());
        serde_json::from_slice(&bytes).with_context(damaged)
    }

    fn write(&self, stored: &BTreeMap<String, StoredFigure>) -> Result<()> {
        let mut bytes = serde_json::to_vec_pretty(stored)?;
        bytes.push(b'\n');
        replace(&self.file, &bytes)
    }
}

/// Replaces a file at once, so that a reader sees either the old or the new contents.
fn replace(path: &Path, bytes: &[u8]) -> Result<()> {
    let temporary = path.with_extension(format!("{}.new", std::process::id()));
    fs::write(&temporary, bytes).with_context(|| format!("write {}", temporary.display()))?;
    fs::rename(&temporary, path).with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(dir: &Path) -> serde_json::Value {
        serde_json::from_slice(&fs::read(dir.join("figures.json")).unwrap()).unwrap()
    }

    #[test]
    fn a_figure_is_kept_as_promised_and_its_samples_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let figures = Figures::of(dir.path());
        let put = Figure::new("put_latency_p50", "ms", 1.2, vec![1.0, 1.2, 1.4]).with_baseline(
            "etcd 3.4",
            2.4,
            vec![2.4, 2.4],
        );
        let idle = Figure::new("idle_rss", "MiB", 18.5, vec![18.5]);

        figures.store(&[put, idle], "abc", "2026-01-01T00:00:00Z").unwrap();

        let kept = read(dir.path());
        let samples = dir.path().join("bench/put_latency_p50.json");
        let wanted = serde_json::json!({
            "value": 1.2, "unit": "ms", "anchor": "etcd 3.4", "anchor_value": 2.4, "ratio": 0.5, "n": 3,
            "commit": "abc", "time": "2026-01-01T00:00:00Z", "samples": samples,
            "spread": { "least": 1.0, "most": 1.4 }, "anchor_spread": { "least": 2.4, "most": 2.4 },
        });
        assert_eq!(kept["put_latency_p50"], wanted);
        assert_eq!(kept["idle_rss"]["anchor"], serde_json::Value::Null);
        assert_eq!(kept["idle_rss"]["ratio"], serde_json::Value::Null);

        let raw: serde_json::Value = serde_json::from_slice(&fs::read(samples).unwrap()).unwrap();
        assert_eq!(raw["ours"], serde_json::json!([1.0, 1.2, 1.4]));
        assert_eq!(raw["anchor"], serde_json::json!([2.4, 2.4]));
    }

    #[test]
    fn beside_a_plain_folder_both_ratios_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let mail = Figure::new("volume_mail", "1/s", 400.0, vec![400.0])
            .with_baseline("GlusterFS 10.3", 100.0, vec![100.0])
            .with_plain_folder(800.0, vec![800.0]);
        Figures::of(dir.path()).store(&[mail], "abc", "now").unwrap();

        let kept = &read(dir.path())["volume_mail"];
        assert_eq!((kept["ratio"].as_f64(), kept["ratio_plain"].as_f64()), (Some(4.0), Some(0.5)));
        assert_eq!(kept["plain_value"].as_f64(), Some(800.0));
        assert_eq!(kept["ratio_spread"], serde_json::json!({ "least": 4.0, "most": 4.0 }));
        assert_eq!(kept["ratio_plain_spread"], serde_json::json!({ "least": 0.5, "most": 0.5 }));
    }

    #[test]
    fn a_group_forgets_its_own_figures_and_no_others() {
        let dir = tempfile::tempdir().unwrap();
        let figures = Figures::of(dir.path());
        let figure = |name| Figure::new(name, "s", 1.0, vec![1.0]);
        figures.store(&[figure("one"), figure("other")], "abc", "now").unwrap();
        figures.remove(&["one", "never there"]).unwrap();

        let kept = read(dir.path());
        assert!(kept.get("one").is_none() && kept.get("other").is_some());
        assert!(!dir.path().join("bench/one.json").exists() && dir.path().join("bench/other.json").exists());
    }

    #[test]
    fn a_damaged_figures_file_is_reported_and_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("figures.json"), "{ half").unwrap();
        let error = Figures::of(dir.path()).remove(&["one"]).unwrap_err();
        assert!(error.to_string().contains("damaged"), "{error}");
        assert_eq!(fs::read_to_string(dir.path().join("figures.json")).unwrap(), "{ half");
    }

    #[test]
    fn a_bound_on_the_ratio_needs_one() {
        let alone = Figure::new("x", "1/s", 3.0, vec![3.0]);
        assert!(!Bound::RatioAtLeast(3.0).is_met(&alone) && !Bound::RatioAtMost(9.0).is_met(&alone));
        assert!(Bound::AtMost(3.0).is_met(&alone) && !Bound::AtMost(2.9).is_met(&alone));
        let dead = alone.clone().with_baseline("etcd 3.4", 0.0, vec![]);
        assert_eq!(dead.ratio(), None);
        let compared = alone.with_baseline("etcd 3.4", 1.0, vec![1.0]);
        assert!(Bound::RatioAtLeast(3.0).is_met(&compared) && !Bound::RatioAtMost(2.9).is_met(&compared));
    }

    #[test]
    fn quantiles_are_of_the_nearest_rank() {
        let samples: Vec<f64> = (1..=200).rev().map(f64::from).collect();
        assert_eq!(quantile(&samples, 0.5), 100.0);
        assert_eq!(quantile(&samples, 0.99), 198.0);
        assert_eq!(quantile(&samples, 1.0), 200.0);
        assert_eq!(quantile(&[7.0], 0.0), 7.0);
    }
}
