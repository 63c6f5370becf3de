//! Reads the settings of the detector of unusual behaviour.

use super::values::{Values, flag, number};
use waybill_observe::detector::Settings;

/// Returns `None` if a setting is invalid. `values` records which one.
pub(super) fn read(values: &mut Values) -> Option<Settings> {
    let enabled = values.read("detector.enable", "true", flag);
    let percent = values.read("detector.tolerance.percent", "100", |text| number(text, 25..=1000));
    Some(Settings { enabled: enabled?, threshold: Settings::default().threshold * percent? as f64 / 100.0 })
}
