//! The files of the history: `history/RADIATOR/2027-01` has the records of a month, by UTC. Everything here blocks.

use super::record::{RECORD_BYTES, decode, encode};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use thermidor_api::history::{HistoryPoint, KEPT_MONTHS};
use thermidor_host::durable_file::{names_in, read_if_there};
use thermidor_model::RadiatorName;
use thermidor_model::name::UnixMs;

/// The folder with one radiator's months.
pub struct HistoryFiles(PathBuf);

fn month_of(at_ms: UnixMs) -> String {
    let at = i64::try_from(at_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    at.unwrap_or(jiff::Timestamp::MAX).strftime("%Y-%m").to_string()
}

impl HistoryFiles {
    pub fn of(data: &Path, radiator: &RadiatorName) -> Self {
        Self(data.join("history").join(radiator.as_str()))
    }

    fn months(&self) -> io::Result<BTreeSet<String>> {
        names_in(&self.0).map(BTreeSet::from_iter)
    }

    fn read_month(&self, month: &str) -> io::Result<Vec<HistoryPoint>> {
        Ok(decode(&read_if_there(&self.0.join(month))?.unwrap_or_default()).collect())
    }

    pub fn read(&self, span: &Range<UnixMs>) -> io::Result<Vec<HistoryPoint>> {
        let wanted = month_of(span.start)..=month_of(span.end);
        let mut points = Vec::new();
        for month in self.months()?.iter().filter(|month| wanted.contains(*month)) {
            points.extend(self.read_month(month)?.into_iter().filter(|point| span.contains(&point.at_ms)));
        }
        Ok(points)
    }

    /// Returns the time of the last point up to now. Later points come from a clock that was wrong.
    pub fn last_ms(&self, now_ms: UnixMs) -> io::Result<Option<UnixMs>> {
        for month in self.months()?.range(..=month_of(now_ms)).rev() {
            let last_ms =
                self.read_month(month)?.iter().map(|point| point.at_ms).filter(|at| *at <= now_ms).max();
            if last_ms.is_some() {
                return Ok(last_ms);
            }
        }
        Ok(None)
    }

    /// Adds those of a span's points that are not there.
    pub fn complete(&self, span: &Range<UnixMs>, mut points: Vec<HistoryPoint>) -> io::Result<()> {
        let mut stored: BTreeSet<UnixMs> = self.read(span)?.iter().map(|point| point.at_ms).collect();
        points.retain(|point| stored.insert(point.at_ms));
        self.append(&points)
    }

    /// Appends points without fsync, because the other radiators have the same points. Old months are deleted by
    /// their count and not by their age, so that a wrong clock deletes one at most.
    pub fn append(&self, points: &[HistoryPoint]) -> io::Result<()> {
        let mut by_month: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for point in points {
            by_month.entry(month_of(point.at_ms)).or_default().extend(encode(point));
        }

        for (month, records) in by_month {
            fs::create_dir_all(&self.0)?;
            let file =
                OpenOptions::new().create(true).write(true).truncate(false).open(self.0.join(month))?;
            // This overwrites a record that a power cut has torn.
            let length = file.metadata()?.len();
            file.write_all_at(&records, length - length % RECORD_BYTES as u64)?;
        }

        for month in self.months()?.iter().rev().skip(KEPT_MONTHS + 1) {
            fs::remove_file(self.0.join(month))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::history::STEP_MS;
    use thermidor_model::heat::Activity;

    /// 2027-01-01T00:00:00Z
    const NEW_YEAR_MS: u64 = 1_798_761_600_000;

    fn point(at_ms: u64) -> HistoryPoint {
        let values =
            [Some(19.25), Some(20.0), None, Some(-40.0), Some(8.0), Some(27.0), Some(0.0), Some(1500.0)];
        HistoryPoint::of_values(at_ms, values, Activity::Preheating)
    }

    fn files(data: &Path) -> HistoryFiles {
        HistoryFiles::of(data, &"salon".parse().unwrap())
    }

    #[test]
    fn a_torn_tail_and_a_damaged_record_cost_only_themselves() {
        let data = tempfile::tempdir().unwrap();
        let points: Vec<_> = (0..6).map(|step| point(NEW_YEAR_MS - STEP_MS + step * STEP_MS)).collect();
        files(data.path()).append(&points[..4]).unwrap();

        let january = data.path().join("history/salon/2027-01");
        let mut bytes = fs::read(&january).unwrap();
        assert_eq!(bytes.len(), 3 * 24);
        bytes[6] ^= 1;
        fs::write(&january, &bytes[..60]).unwrap();

        files(data.path()).append(&points[4..]).unwrap();
        assert_eq!(files(data.path()).read(&(0..u64::MAX)).unwrap(), [0, 2, 4, 5].map(|at| points[at]));
    }

    #[test]
    fn twenty_five_whole_months_stay_and_a_wrong_clock_neither_deletes_them_nor_ends_the_history() {
        let data = tempfile::tempdir().unwrap();
        let months: Vec<_> =
            (0..30).map(|month| point(NEW_YEAR_MS + (15 + month * 365 / 12) * 86_400_000)).collect();
        files(data.path()).append(&months).unwrap();
        assert_eq!(files(data.path()).read(&(0..u64::MAX)).unwrap(), months[4..]);

        files(data.path()).append(&[point(3 * NEW_YEAR_MS)]).unwrap();
        assert_eq!(files(data.path()).read(&(0..2 * NEW_YEAR_MS)).unwrap(), months[5..]);
        assert_eq!(files(data.path()).last_ms(2 * NEW_YEAR_MS).unwrap(), Some(months[29].at_ms));
    }
}
