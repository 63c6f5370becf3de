//! Reads the settings of the event log, and the tables `[webhooks.NAME]`.

use super::ports;
use super::values::{Values, flag, number};
use std::collections::BTreeSet;
use std::path::Path;
use waybill_auth::keystore;
use waybill_observe::events::{Filter, Secrets, Settings, Webhook};

/// `None` if a setting is invalid. `values` records which.
pub(super) fn read(values: &mut Values, dir: &Path) -> Option<Settings> {
    let enabled = values.read("events.enable", "true", flag);
    let default_bytes = Settings::default().retention_bytes.to_string();
    let retention_bytes = values.read("events.retention.bytes", &default_bytes, |text| number(text, 4096..=1 << 30));
    let given = values.lines();
    let names: BTreeSet<_> =
        given.keys().filter_map(|key| Some(key.strip_prefix("webhooks.")?.split_once('.')?.0)).collect();
    if enabled == Some(false) && !names.is_empty() {
        values.mistaken("events.enable", "events.enable", "is false, but webhooks need events".into());
    }
    // Read all of them, so that every mistake is reported.
    let webhooks: Vec<_> = names.into_iter().map(|name| webhook(values, dir, name)).collect();
    Some(Settings {
        enabled: enabled?,
        retention_bytes: retention_bytes?.unsigned_abs(),
        webhooks: webhooks.into_iter().collect::<Option<_>>()?,
    })
}

fn webhook(values: &mut Values, dir: &Path, name: &str) -> Option<Webhook> {
    let table = format!("webhooks.{name}");
    let key = |setting: &str| format!("{table}.{setting}");
    if !(1..=64).contains(&name.len())
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    {
        values.mistaken(&table, &key("url"), "needs a name of 1 to 64 letters, digits, - and _".into());
    }
    let url = values.read(&key("url"), "", Webhook::url);
    let secrets = values.read(&key("secret.file"), "", |file| match file {
        "" => Err("a webhook needs a file with the secret that signs its requests".into()),
        file => Secrets::load(&dir.join(file)),
    });
    let authorities = values.read(&key("ca.file"), "", |file| match file {
        "" => Ok(Vec::new()),
        file => keystore::authorities(&dir.join(file)),
    });
    let proxies = ports::proxies(values, &key("proxy.enable"), url.as_slice());
    let mut filter = Filter::default();
    values.read(&key("topics"), "*", |names| if names == "*" { Ok(()) } else { filter.add_topics(names) });
    values.read(&key("types"), "*", |kinds| if kinds == "*" { Ok(()) } else { filter.add_types(kinds) });
    let webhook = Webhook::new(name, url?, secrets?, authorities?, proxies?);
    let mut webhook =
        webhook.map_err(|reason| values.mistaken(&table, &key("url"), format!("cannot use TLS: {reason}"))).ok()?;
    webhook.filter = filter;
    Some(webhook)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mistake_in_a_webhook_is_told() {
        let text = "events.enable = false\n[webhooks.'a b']\nurl = 'billing'\ntypes = ['snet']\ntopic = 'orders'\n";
        let mut values = Values::parse(Path::new("node.toml"), text, |_| None).unwrap();
        assert!(read(&mut values, Path::new("")).is_none());
        let told = values.finish().unwrap_err().to_string();
        for part in
            ["need events", "needs a name", "begins with https://", "with the secret", "not an event type", "b.topics?"]
        {
            assert!(told.contains(part), "{part}: {told}");
        }
    }
}
