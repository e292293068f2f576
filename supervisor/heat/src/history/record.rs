//! A point as it is stored and sent: 24 bytes.
//!
//! | bytes | little-endian |
//! |---|---|
//! | 4 | its beginning, in steps of five minutes since 1970 |
//! | 3 × 2 | temperature, target and outdoors in hundredths of °C; the lowest number is unknown |
//! | 5 × 2 | demand, services, useful work, plain load and element in W, likewise |
//! | 1 | the activity |
//! | 3 | the beginning of the BLAKE3 hash of all that |

use thermidor_api::history::{HistoryPoint, STEP_MS};
use thermidor_model::heat::Activity;

pub const RECORD_BYTES: usize = 24;
const CHECKED_BYTES: usize = 21;

const SCALES: [f64; 8] = [100.0, 100.0, 100.0, 1.0, 1.0, 1.0, 1.0, 1.0];

/// An activity is stored as its index in this list, so the order must never change.
const ACTIVITIES: [Activity; 11] = [
    Activity::Idle,
    Activity::Heating,
    Activity::Preheating,
    Activity::Storing,
    Activity::Disinfecting,
    Activity::FrostProtection,
    Activity::Fallback,
    Activity::WindowOpen,
    Activity::TooHot,
    Activity::OnBattery,
    Activity::Off,
];

pub fn encode(point: &HistoryPoint) -> Vec<u8> {
    let mut bytes = ((point.at_ms / STEP_MS) as u32).to_le_bytes().to_vec();
    for (value, scale) in point.values().into_iter().zip(SCALES) {
        bytes.extend(
            value.map_or(i16::MIN, |value| ((value * scale).round() as i16).max(i16::MIN + 1)).to_le_bytes(),
        );
    }
    bytes.push(ACTIVITIES.iter().position(|known| *known == point.activity).unwrap_or(0) as u8);
    bytes.extend_from_slice(&blake3::hash(&bytes).as_bytes()[..RECORD_BYTES - CHECKED_BYTES]);
    bytes
}

/// Decodes records. A damaged record is left out, and so becomes a gap.
pub fn decode(bytes: &[u8]) -> impl Iterator<Item = HistoryPoint> {
    bytes.as_chunks::<RECORD_BYTES>().0.iter().filter_map(|record| {
        let (checked, hash) = record.split_at(CHECKED_BYTES);
        if !blake3::hash(checked).as_bytes().starts_with(hash) {
            return None;
        }

        let (step, rest) = checked.split_first_chunk::<4>()?;
        let values = std::array::from_fn(|at| {
            let number = i16::from_le_bytes([rest[2 * at], rest[2 * at + 1]]);
            (number != i16::MIN).then(|| f64::from(number) / SCALES[at])
        });
        let activity = ACTIVITIES.get(usize::from(*rest.last()?)).copied().unwrap_or_default();
        Some(HistoryPoint::of_values(u64::from(u32::from_le_bytes(*step)) * STEP_MS, values, activity))
    })
}
