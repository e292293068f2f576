//! The formats in which weather is published, and the plain table: what their columns are called.

use super::clock::Clock;
use crate::simulate::columns::{SEPARATORS, TableRow};

pub(super) struct Layout {
    pub separators: &'static [u8],
    /// How times are written, and the names of their columns. If `None`, there is one row for each hour from 1 January.
    pub time: Option<(Clock, &'static [&'static str])>,
    /// The names that the temperature's column may have.
    pub temperature: &'static [&'static str],
    /// The sun is the sum of the first of these groups of columns that is there.
    pub sun: &'static [&'static [&'static str]],
}

/// Thermidor's own table, which also matches Open-Meteo's.
const PLAIN: Layout = Layout {
    separators: SEPARATORS,
    time: Some((Clock::Iso, &["time"])),
    temperature: &["temperature", "dry_bulb_C", "temperature_2m", "temperature_2m_mean"],
    sun: &[&["ghi"], &["ghi_Wm2"], &["shortwave_radiation"]],
};

const PVGIS: Layout = Layout {
    separators: SEPARATORS,
    time: Some((Clock::Compact, &["time"])),
    temperature: &["T2m"],
    sun: &[&["G(h)"]],
};

const TMY3: Layout = Layout {
    separators: SEPARATORS,
    time: Some((Clock::DateAndEnd, &["Date", "Time"])),
    temperature: &["Dry-bulb"],
    sun: &[&["GHI"]],
};

/// The DWD's reference year has separate columns for direct and diffuse sun.
const DWD_REFERENCE_YEAR: Layout = Layout {
    separators: b" ",
    time: Some((Clock::Parts, &["MM", "DD", "HH"])),
    temperature: &["t"],
    sun: &[&["B", "D"]],
};

/// A DWD station's values are of an hour, of ten minutes or of a day.
const DWD_STATION: Layout = Layout {
    separators: SEPARATORS,
    time: Some((Clock::Compact, &["MESS_DATUM"])),
    temperature: &["TT_TU", "TT_10", "TMK"],
    sun: &[],
};

/// The layouts that have a header, in the order in which a file is searched for them.
pub(super) const LAYOUTS: [Layout; 6] =
    [PLAIN, PVGIS, TMY3, DWD_REFERENCE_YEAR, DWD_STATION, Layout { time: None, ..PLAIN }];

/// An EnergyPlus weather file has no header, so it is given [`EPW_HEADER`].
pub(super) const EPW: Layout = Layout { time: Some((Clock::Parts, &["month", "day", "hour"])), ..PLAIN };
pub(super) const EPW_HEADER: &str = "year,month,day,hour,,,dry_bulb_C,,,,,,,ghi_Wm2";

impl Layout {
    pub fn has_header(&self, row: &TableRow) -> bool {
        row.column(self.temperature).is_some()
            && self.time.is_none_or(|(_, names)| columns(row, names).is_some())
    }
}

/// The columns with these names, if all are there.
pub(super) fn columns(header: &TableRow, names: &[&str]) -> Option<Vec<usize>> {
    names.iter().map(|name| header.column(&[name])).collect()
}
