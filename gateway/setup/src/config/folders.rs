//! Reads the tables `[[source]]`, `[[sink]]` and `[receipt.archive]`, which name the folders and buckets that a node
//! shares with other programs.

use super::WEEK_MS;
use super::bucket_credentials;
use super::process::ProcessConfig;
use super::values::{Environment, Mistakes, Values, flag, number};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use waybill_auth::keystore;
use waybill_folders::{
    AfterDelivery, Medium, OnExisting, Patterns, Permissions, ReceiptArchiveSettings, Settings, SinkSettings,
    SourceSettings, TimeStampSettings, check_authorities, group_id,
};
use waybill_transport::http::client::Url;
use waybill_types::NodeId;

/// The node's own files and directories, each with its name for messages. No source, sink or archive may overlap them,
/// since partners must not read or write there.
type Own<'a> = [(&'static str, Option<&'a Path>)];

/// `None` if a setting is invalid. `values` records which.
pub(super) fn read(values: &mut Values, dir: &Path, own: &Own, genesis: Option<&Path>) -> Option<Settings> {
    let mut settings = Settings::default();
    let mut is_valid = true;
    for name in tables(values, "source") {
        let source = Table { values, name, dir, own }.source(&settings);
        is_valid &= source.is_some();
        settings.sources.extend(source);
    }
    for name in tables(values, "sink") {
        let sink = Table { values, name, dir, own }.sink(&settings);
        is_valid &= sink.is_some();
        settings.sinks.extend(sink);
    }
    settings.receipt_archive =
        Table { values, name: "receipt.archive".into(), dir, own }.receipt_archive(&settings, genesis)?;
    is_valid.then_some(settings)
}

/// Checks that sources, sinks and archived content have the connector that they need. Partners pull from the connector,
/// so a source must be read by the connector's process.
pub(super) fn check_connector(
    config: &ProcessConfig,
    is_embedded: bool,
    separate: Option<NodeId>,
) -> Result<(), Mistakes> {
    let Settings { sources, sinks, receipt_archive } = &config.folders;
    let setting = if sources.is_empty() { "sink.1.path" } else { "source.1.path" };
    match separate {
        Some(node) if !sources.is_empty() => Err(config.wrong(
            setting,
            format!(
                "the connector reads a source's files in place: move [[source]] to the connector.toml of node {node}"
            ),
        )),
        None if !is_embedded && sources.len() + sinks.len() > 0 => {
            Err(config.wrong(setting, "this node has no connector, so it cannot have sources or sinks"))
        }
        None if !is_embedded && receipt_archive.as_ref().is_some_and(|archive| archive.has_content) => {
            Err(config.wrong("receipt.archive.content", "this node has no connector, so it has no content to archive"))
        }
        _ => Ok(()),
    }
}

fn tables(values: &Values, kind: &str) -> Vec<String> {
    let number = |key: String| key.strip_prefix(kind)?.strip_prefix('.')?.split_once('.')?.0.parse().ok();
    let numbers: BTreeSet<u32> = values.lines().into_keys().filter_map(number).collect();
    numbers.into_iter().map(|number| format!("{kind}.{number}")).collect()
}

struct Table<'a> {
    values: &'a mut Values,
    name: String,
    dir: &'a Path,
    own: &'a Own<'a>,
}

impl<'a> Table<'a> {
    fn source(mut self, earlier: &Settings) -> Option<SourceSettings> {
        let medium_of = self.parser();
        let topic = self.read("topic", "", |text| match earlier.sources.iter().any(|source| source.topic == text) {
            true => Err("a node can have one source for each topic".into()),
            false => topic(text),
        });
        let medium = self.read("path", "", &medium_of);
        let settle = self.read("settle.ms", "", |text| (!text.is_empty()).then(|| ms(text, 0)).transpose());
        let scan_every = self.read("scan.ms", "5000", |text| ms(text, 10));
        let to = self.read("move.to", "", |text| {
            let to = (!text.is_empty()).then(|| medium_of(text)).transpose()?;
            match medium.as_ref().zip(to.as_ref()) {
                Some((from, to)) if overlap(from, to) => Err("it overlaps the source: choose a place beside it".into()),
                Some((from, to)) if !from.can_move_to(to) => {
                    Err("originals move from a folder to a folder, or within one bucket".into())
                }
                _ => Ok(to),
            }
        });
        let after = self.read("after.delivery", "keep", |text| {
            let after = match (text, to) {
                ("keep" | "delete", Some(Some(_))) => return Err("it must be move, since move.to is set".into()),
                ("move", Some(None)) => return Err("move.to must say where".into()),
                ("move", to) => to.flatten().map(AfterDelivery::Move),
                ("keep", _) => Some(AfterDelivery::Keep),
                ("delete", _) => Some(AfterDelivery::Delete),
                _ => return Err("must be keep, move or delete".into()),
            };
            let clashes = |other: &SourceSettings| {
                medium.as_ref().is_some_and(|medium| overlap(medium, &other.medium))
                    && !(text == "keep" && matches!(other.after, AfterDelivery::Keep))
            };
            match earlier.sources.iter().any(clashes) {
                true => Err("sources that share files must both keep them".into()),
                false => Ok(after),
            }
        });
        let [include, exclude, trigger] =
            ["include", "exclude", "trigger"].map(|key| self.read(key, "", Patterns::parse));
        let excludes_well_known = self.read("default.excludes", "true", flag);
        let [resends, copies, is_private] = ["resend", "copy", "private"].map(|key| self.read(key, "false", flag));
        let watch = self.read("watch.ms", "300000", |text| ms(text, 0));
        let open_alert_after = self.read("open.alert.ms", "300000", |text| ms(text, 100));
        let order_timeout = self.order_timeout();
        let mount = self.mount(medium.as_ref());
        Some(SourceSettings {
            topic: topic?,
            medium: medium?,
            settle: settle?,
            scan_every: scan_every?,
            after: after??,
            include: include?,
            exclude: exclude?,
            well_known: if excludes_well_known? { Patterns::well_known() } else { Patterns::default() },
            trigger: trigger?,
            resends: resends?,
            copies: copies?,
            is_private: is_private?,
            watch: watch?,
            open_alert_after: open_alert_after?,
            order_timeout: order_timeout?,
            mount: mount?,
        })
    }

    fn sink(mut self, earlier: &Settings) -> Option<SinkSettings> {
        let medium_of = self.parser();
        let topic = self.read("topic", "", sink_topic);
        let place = self.read("path", "", |text| {
            let medium = medium_of(text)?;
            let sinks = earlier.sinks.iter().map(|it| (&it.topic, &it.medium));
            let mut others = earlier.sources.iter().map(|it| (&it.topic, &it.medium)).chain(sinks);
            let Some(topic) = &topic else { return Ok((text.to_owned(), medium)) };
            if others.any(|other| may_be_same(other.0, topic) && overlap(other.1, &medium)) {
                return Err("it overlaps a source or another sink of the same topic".into());
            }
            // Two patterns may share their folder, since each partner then still writes only into its own.
            let mixes_partners = |other: &SinkSettings| match (is_pattern(topic), other.pattern().is_some()) {
                (false, false) => false,
                (true, true) if medium.contains(&other.medium) && other.medium.contains(&medium) => false,
                _ => overlap(&other.medium, &medium),
            };
            match earlier.sinks.iter().any(mixes_partners) {
                true => Err("it overlaps another sink, so one partner could write into the folder that a pattern has for another".into()),
                false => Ok((text.to_owned(), medium)),
            }
        });
        let (path, medium) = place.unzip();
        let on_existing = self.read("on.existing", "", |text| match text {
            "" => Ok(OnExisting::ReplaceAndAlert),
            "replace" => Ok(OnExisting::Replace),
            "wait" => Ok(OnExisting::Wait),
            "number" => Ok(OnExisting::Number),
            _ => Err("must be replace, wait or number".into()),
        });
        let [exclude, trigger] = ["exclude", "trigger"].map(|key| self.read(key, "", Patterns::parse));
        let order_timeout = self.order_timeout();
        let mount = self.mount(medium.as_ref());
        let temporary_dir = self.read_for_folder("temp.dir", medium.as_ref(), |text| {
            medium_of(text)?.path().map(Path::to_owned).ok_or("name a folder on the same file system as path".into())
        });
        let file_mode = self.read_for_folder("file.mode", medium.as_ref(), |text| mode(text, 0o400, 0o777));
        let folder_mode = self.read_for_folder("folder.mode", medium.as_ref(), |text| mode(text, 0o700, 0o3777));
        let group = self.read_for_folder("group", medium.as_ref(), |text| {
            group_id(text).ok_or("this machine has no such group: create it, or give its number".into())
        });
        Some(SinkSettings {
            topic: topic?,
            path: path?,
            medium: medium?,
            on_existing: on_existing?,
            exclude: exclude?,
            trigger: trigger?,
            order_timeout: order_timeout?,
            mount: mount?,
            temporary_dir: temporary_dir?,
            permissions: Permissions { file_mode: file_mode?, folder_mode: folder_mode?, group: group? },
        })
    }

    /// `Some(None)` if there is no archive.
    fn receipt_archive(mut self, others: &Settings, genesis: Option<&Path>) -> Option<Option<ReceiptArchiveSettings>> {
        let medium_of = self.parser();
        let is_meant = self.values.lines().keys().any(|key| key.starts_with("receipt.archive."));
        let place = self.read("path", "", |text| {
            if text.is_empty() {
                return Ok(None);
            }
            let medium = medium_of(text)?;
            let sources = others.sources.iter().map(|source| &source.medium);
            match sources.chain(others.sinks.iter().map(|sink| &sink.medium)).any(|other| overlap(other, &medium)) {
                true => {
                    Err("it overlaps a source or a sink, which partners read or write: choose a folder of its own"
                        .into())
                }
                false => Ok(Some((text.to_owned(), medium))),
            }
        });
        if is_meant && !self.values.is_given("receipt.archive.path") {
            self.values.mistaken("receipt.archive.path", "", "must name a folder or a bucket for the receipts".into());
        }
        let topics = self.read("topics", "", Patterns::parse);
        let has_content = self.read("content", "false", flag);
        let has_sealed = self.read("sealed.content", "false", |text| match flag(text)? {
            true if has_content == Some(false) => Err("it needs content = true".into()),
            has_sealed => Ok(has_sealed),
        });
        let interval = self.read("interval.ms", "60000", |text| ms(text, 100));
        let mount = self.mount(place.as_ref().and_then(Option::as_ref).map(|(_, medium)| medium));
        let time_stamps = self.time_stamps();
        let Some((path, medium)) = place? else { return Some(None) };
        Some(Some(ReceiptArchiveSettings {
            path,
            medium,
            genesis: genesis?.to_owned(),
            topics: topics?,
            has_content: has_content?,
            has_sealed: has_sealed?,
            interval: interval?,
            mount: mount?,
            time_stamps: time_stamps?,
        }))
    }

    /// `Some(None)` if there is no authority.
    fn time_stamps(&mut self) -> Option<Option<TimeStampSettings>> {
        let url = self.read("timestamp.url", "", |text| match Url::parse(text) {
            _ if text.is_empty() => Ok(None),
            Ok(url) if ["http", "https"].contains(&url.scheme()) => Ok(Some(url)),
            _ => Err("not a URL that begins with https:// or http://".into()),
        });
        let dir = self.dir;
        let authorities = self.read("timestamp.ca.file", "", |text| match url {
            _ if text.is_empty() => Ok(Vec::new()),
            Some(None) => Err("it needs timestamp.url".into()),
            _ => keystore::authorities(&dir.join(text)).and_then(|found| check_authorities(&found).map(|()| found)),
        })?;
        Some(url?.map(|url| TimeStampSettings { url, authorities }))
    }

    fn order_timeout(&mut self) -> Option<Duration> {
        self.read("order.timeout.ms", "60000", |text| ms(text, 0))
    }

    fn mount(&mut self, medium: Option<&Medium>) -> Option<Option<PathBuf>> {
        let dir = self.dir;
        self.read_for_folder("mount", medium, |text| {
            let point = dir.join(text);
            match medium.is_none_or(|medium| Medium::folder(&point).contains(medium)) {
                true => Ok(point),
                false => Err("it must be path, or a folder above that".into()),
            }
        })
    }

    /// Reads an optional setting that applies only to a folder, and is a mistake for a bucket.
    fn read_for_folder<T>(
        &mut self,
        key: &str,
        medium: Option<&Medium>,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<Option<T>> {
        self.read(key, "", |text| match medium {
            _ if text.is_empty() => Ok(None),
            Some(Medium::Bucket(_)) => Err("it applies only to a folder: remove it".into()),
            _ => parse(text).map(Some),
        })
    }

    /// Returns the variables with a bucket's credentials: those in `credentials.file`, or otherwise the environment.
    fn environment(&mut self) -> Environment {
        let dir = self.dir;
        let own = self.read("credentials.file", "", |text| {
            (!text.is_empty()).then(|| bucket_credentials::read(&dir.join(text))).transpose()
        });
        own.flatten().unwrap_or_else(|| self.values.environment())
    }

    fn read<T>(&mut self, key: &str, default: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        self.values.read(&format!("{}.{key}", self.name), default, parse)
    }

    fn parser(&mut self) -> impl Fn(&str) -> Result<Medium, String> + use<'a> {
        let dir = self.dir;
        let own = self.own;
        let environment = self.environment();
        move |text| {
            let medium = Medium::new(text, dir, environment.as_ref())?;
            match own.iter().find(|(_, path)| path.is_some_and(|path| overlap(&medium, &Medium::folder(path)))) {
                Some((name, _)) => Err(format!("it overlaps {name}: choose a folder of its own")),
                None => Ok(medium),
            }
        }
    }
}

fn topic(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_valid { Ok(text.to_owned()) } else { Err("name a topic, with letters, digits, `.`, `_` and `-`".into()) }
}

fn sink_topic(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("*.").unwrap_or(text);
    if name.contains('*') {
        return Err("a `*` stands for one partner, and only before the topic's whole name, as in *.invoices".into());
    }
    topic(name).map(|_| text.to_owned())
}

fn is_pattern(topic: &str) -> bool {
    topic.starts_with("*.")
}

/// Whether two names or patterns may mean the same topic.
fn may_be_same(one: &str, other: &str) -> bool {
    let name = |text| str::split_once(text, '.').map(|(_, name)| name);
    one == other || (is_pattern(one) || is_pattern(other)) && name(one) == name(other)
}

fn ms(text: &str, least: i64) -> Result<Duration, String> {
    number(text, least..=WEEK_MS).map(|ms| Duration::from_millis(ms.unsigned_abs()))
}

/// Parses a file mode of four octal digits. TOML's integer `0o640` arrives here as `416`, so requiring four digits
/// keeps it from being misread as octal.
fn mode(text: &str, needed: u32, allowed: u32) -> Result<u32, String> {
    match u32::from_str_radix(text, 8).ok().filter(|_| text.len() == 4) {
        None => Err("write four octal digits in quotes, as in \"0640\"".into()),
        Some(mode) if mode & !allowed != 0 => Err(format!("it can have only the bits of {allowed:04o}")),
        Some(mode) if mode & needed != needed => Err(format!("the node needs the bits of {needed:04o} itself")),
        Some(mode) => Ok(mode),
    }
}

fn overlap(one: &Medium, other: &Medium) -> bool {
    one.contains(other) || other.contains(one)
}

#[cfg(test)]
mod tests {
    use super::super::NodeConfig;
    use super::*;

    const SOURCE: &str = "[[source]]\ntopic = 'a'\npath = 'out'\n";

    fn parse(text: &str) -> Result<ProcessConfig, String> {
        let environment = |name: &str| (name == "WAYBILL_SINK_2_PATH").then(|| "/srv/in".to_owned());
        let config = NodeConfig::parse(Path::new("/etc/waybill/node.toml"), text, environment);
        config.map(|config| config.process).map_err(|mistakes| mistakes.to_string())
    }

    #[test]
    fn tables_are_numbered_for_the_environment() {
        let config = parse("[[sink]]\ntopic = 'a'\npath = 'in'\n[[sink]]\ntopic = 'b'\n").unwrap();
        let paths = Vec::from_iter(config.folders.sinks.iter().map(|sink| sink.medium.to_string()));
        assert_eq!(paths, ["/etc/waybill/in", "/srv/in"]);
    }

    #[test]
    fn each_mistake_says_what_to_do() {
        for (more, told) in [
            ("settle.ms = -1", ":4: source.1.settle.ms is \"-1\": not a number"),
            ("setle.ms = 1", "is it source.1.settle.ms?"),
            ("after.delivery = 'move'", "move.to must say where"),
            ("include = '*.{csv,xml}'", "list each by itself"),
            ("mount = '/mnt'", "a folder above that"),
            ("credentials.file = 'missing'", "cannot be read"),
            ("[[sink]]\ntopic = 'b'\npath = 'in'\non.existing = 'rename'", "replace, wait or number"),
            ("[[sink]]\ntopic = 'b'\npath = 'in'\nfile.mode = 0o640", "four octal digits"),
            ("[[sink]]\ntopic = 'b'\npath = 'in'\nfile.mode = '4755'", "only the bits of 0777"),
            ("[[sink]]\ntopic = 'b'\npath = 'in'\ngroup = 'no such group'", "no such group: create it"),
            ("move.to = 'sent'", "it must be move"),
            ("after.delivery = 'move'\nmove.to = 'out/sent'", "it overlaps the source"),
            (SOURCE, "one source for each topic"),
            ("[[source]]\ntopic = 'b'\npath = 'out/b'\nafter.delivery = 'delete'", "must both keep them"),
            ("[[sink]]\ntopic = 'a'\npath = 'out/in'", "of the same topic"),
            ("[[sink]]\ntopic = 'b'\npath = 'keys'", "it overlaps keys"),
            ("[[sink]]\ntopic = 'b'\npath = '/etc'", "it overlaps data.dir"),
            ("[[sink]]\ntopic = 'b'", "name a folder"),
            ("[receipt.archive]\ncontent = true", "receipt.archive.path must name a folder"),
            ("[receipt.archive]\npath = 'out/receipts'", "it overlaps a source or a sink"),
            ("[receipt.archive]\npath = 'data/receipts'", "it overlaps data.dir"),
            ("[receipt.archive]\npath = 'r'\nsealed.content = true", "it needs content = true"),
            ("[receipt.archive]\npath = 'r'\ntimestamp.url = 'tsa.example'", "begins with https://"),
            ("[receipt.archive]\npath = 'r'\ntimestamp.ca.file = 'tsa.pem'", "it needs timestamp.url"),
            ("[[sink]]\npath = 'in'", "name a topic"),
            ("[[sink]]\ntopic = '*'\npath = 'in'", "as in *.invoices"),
            ("[[sink]]\ntopic = 'acme.inv*'\npath = 'in'", "as in *.invoices"),
            ("[[source]]\ntopic = '*.b'\npath = 'in'", "name a topic"),
            // The environment gives the second sink the path /srv/in.
            ("[[sink]]\ntopic = '*.b'\npath = '/srv'\n[[sink]]\ntopic = 'acme.b'", "the same topic"),
            ("[[sink]]\ntopic = '*.b'\npath = '/srv/in'\n[[sink]]\ntopic = 'c'", "one partner could write"),
            ("[[sink]]\ntopic = '*.b'\npath = '/srv'\n[[sink]]\ntopic = '*.c'", "one partner could write"),
            ("[sink]\ntopic = 'b'", "the line [[sink]]"),
            ("[[sinks]]\ntopic = 'b'", "the line [[sink]]"),
            ("[[sink]]\ntopic = 'b'\npath = '~/in'", "`~` is not expanded"),
        ] {
            let found = parse(&format!("{SOURCE}{more}")).unwrap_err();
            assert!(found.contains(told), "{more}: {found}");
        }
    }

    #[test]
    fn a_source_belongs_to_the_process_that_has_the_connector() {
        let source = parse(SOURCE).unwrap();
        let sink = parse(&SOURCE.replace("source", "sink")).unwrap();
        let told = check_connector(&source, false, Some(NodeId(5))).unwrap_err().to_string();
        assert!(told.ends_with("move [[source]] to the connector.toml of node 5"), "{told}");
        assert!(check_connector(&sink, false, Some(NodeId(5))).is_ok() && check_connector(&sink, false, None).is_err());
    }
}
