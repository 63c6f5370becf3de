//! Tests that the example files list every setting with its default, and that `docs/reference/configuration.md` agrees
//! with them. With `WAYBILL_CONFIG_RECORD=1`, the test rewrites that page's tables instead.

use super::example::{Described, Example};
use super::values::Values;
use super::{ConnectorConfig, NodeConfig};
use std::collections::BTreeSet;
use std::path::Path;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
const MARK: &str = "<!-- The rest is generated from docs/examples by gateway/setup/src/config/reference.rs. -->\n";

/// The settings that were looked up, and the configuration or its mistakes as text.
fn read(example: &Example, text: &str) -> (BTreeSet<String>, Result<String, String>) {
    let mut values = Values::parse(Path::new(example.file_name), text, |_| None).unwrap();
    let config = match example.file_name == Example::NODE.file_name {
        true => NodeConfig::read(&mut values).map(|config| format!("{config:?}")),
        false => ConnectorConfig::read(&mut values).map(|config| format!("{config:?}")),
    };
    (values.asked, config.map_err(|mistakes| mistakes.to_string()))
}

#[test]
fn the_examples_have_every_setting_with_its_default_and_a_comment() {
    for example in &Example::ALL {
        let settings = example.settings();
        let (looked_up, _) = read(example, &example.text.replace("\n#   ", "\n"));
        assert_eq!(looked_up, settings.iter().map(|setting| setting.name.to_owned()).collect());
        assert_eq!(looked_up.len(), settings.len(), "a setting is listed twice");
        assert_eq!(read(example, &example.text.replace("\n#: ", "\n")).1.unwrap(), read(example, "").1.unwrap());
        for setting in settings {
            assert!(!setting.comment.is_empty() && !setting.section.is_empty(), "{setting:?}");
        }
        assert!(!example.text.contains(".md") && !example.text.contains("docs/"), "an installed user has no such file");
    }
}

#[test]
fn the_page_says_what_the_examples_say() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, recorded) = page.split_once(MARK).unwrap();
    let (own, shared): (Vec<_>, Vec<_>) =
        Example::CONNECTOR.settings().into_iter().partition(|setting| !Example::NODE.has(&setting.name));
    let shared: Vec<_> = shared.iter().map(|setting| format!("`{}`", setting.name)).collect();
    let generated = format!(
        "\n## node.toml\n{}\n## connector.toml\nIt shares these settings with `node.toml`: {}.\n{}",
        tables(&Example::NODE, &Example::NODE.settings()),
        shared.join(", "),
        tables(&Example::CONNECTOR, &own)
    );
    if std::env::var_os("WAYBILL_CONFIG_RECORD").is_some() {
        return std::fs::write(PAGE, [introduction, MARK, &generated].concat()).unwrap();
    }
    assert!(
        recorded == generated,
        "docs/reference/configuration.md is out of date: run this test with WAYBILL_CONFIG_RECORD=1"
    );
}

fn tables(example: &Example, settings: &[Described]) -> String {
    let mut text = String::new();
    for section in settings.chunk_by(|left, right| left.section == right.section) {
        text += &format!("\n### {}\n| Setting | Default | Meaning |\n|---|---|---|\n", section[0].section);
        for setting in section {
            let name = setting.name.replace("webhooks.billing.", "webhooks.NAME.");
            let default = setting.default.map_or("none".into(), |default| format!("`{default}`"));
            let meaning = setting.comment.replace('|', "\\|");
            text += &format!("| `{name}` | {default} | {meaning}{} |\n", range(example, &setting.name));
        }
    }
    text
}

/// Describes a numeric setting's range, which it extracts from the error for an invalid value.
fn range(example: &Example, name: &str) -> String {
    let refusal = read(example, &format!("{name} = '?'")).1.err().unwrap_or_default();
    let range = refusal.lines().find_map(|line| line.split_once("not a number from ")?.1.split_once(" to "));
    match range {
        Some((least, most)) if most == i64::MAX.to_string() => format!(" At least {least}."),
        Some((least, most)) => format!(" From {least} to {most}."),
        None => String::new(),
    }
}
