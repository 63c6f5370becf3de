//! Reads the settings of the audit log.

use super::WEEK_MS;
use super::values::{Values, number};
use std::path::Path;
use std::time::Duration;
use waybill_broker::audit::Settings;

/// The settings that have no effect unless the audit log is written to files.
pub(super) const OF_FILES: [&str; 3] = ["audit.log.dir", "audit.log.segment.bytes", "audit.log.retention.bytes"];

/// `None` if a setting is invalid. `values` records which.
pub(super) fn read(values: &mut Values, dir: &Path) -> Option<Settings> {
    let destination = values
        .read("audit.log.destination", "file", |text| text.parse().map_err(|_| "not file, journal or off".into()));
    let level = values
        .read("audit.log.level", "changes", |text| text.parse().map_err(|_| "not changes, access or requests".into()));
    let own_dir = values.read("audit.log.dir", "", |text| Ok((!text.is_empty()).then(|| dir.join(text))));
    let segment_bytes = values.read("audit.log.segment.bytes", "104857600", |text| number(text, 4096..=1 << 40));
    let retention_bytes = values.read("audit.log.retention.bytes", "1073741824", |text| number(text, -1..=i64::MAX));
    let fold_ms = values.read("audit.log.fold.ms", "60000", |text| number(text, 1_000..=WEEK_MS));
    let segment_bytes = segment_bytes?.unsigned_abs();
    let retention_bytes = u64::try_from(retention_bytes?);
    if retention_bytes.is_ok_and(|kept| kept < segment_bytes) {
        let what = format!("is less than audit.log.segment.bytes ({segment_bytes}), so no full file would be kept");
        values.mistaken("audit.log.retention.bytes", "audit.log.segment.bytes", what);
    }
    Some(Settings {
        destination: destination?,
        level: level?,
        dir: own_dir?,
        segment_bytes,
        retention_bytes: retention_bytes.unwrap_or(u64::MAX),
        fold_interval: Duration::from_millis(fold_ms?.unsigned_abs()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Settings, String> {
        let mut values = Values::parse(Path::new("node.toml"), text, |_| None).unwrap();
        let settings = read(&mut values, Path::new("/etc/waybill"));
        values.finish().map(|_| settings.unwrap()).map_err(|mistakes| mistakes.to_string())
    }

    #[test]
    fn the_defaults_are_those_of_the_broker_and_mistakes_are_told() {
        assert_eq!(format!("{:?}", parse("").unwrap()), format!("{:?}", Settings::default()));
        assert_eq!(parse("audit.log.retention.bytes = -1").unwrap().retention_bytes, u64::MAX);
        let told = parse("[audit.log]\ndestination = 'syslog'\nlevel = 'all'\nretention.bytes = 5").unwrap_err();
        for part in ["not file, journal or off", "not changes, access or requests", "no full file would be kept"] {
            assert!(told.contains(part), "{told}");
        }
    }
}
