//! This module holds the commented configuration files that `waybill config example` prints. The reference of settings
//! is generated from them, so their lines have fixed forms:
//!
//! | A line that begins with | Is |
//! |---|---|
//! | `## ` | a section's title |
//! | `# ` | a comment on the settings below it |
//! | `#: ` | a setting with its default |
//! | `#   ` | a setting without a default, with a sample value, or a repeated table with the keys below it |

/// A configuration file with every setting commented out.
#[derive(Clone, Copy, Debug)]
pub struct Example {
    /// What such a file is usually called.
    pub file_name: &'static str,
    /// The text of the example file.
    pub text: &'static str,
}

/// A setting as an example describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// The title of the section that contains the setting.
    pub section: &'static str,
    /// The setting's name, such as `num.partitions`.
    pub name: String,
    /// The setting's default as a TOML value, if it has one.
    pub default: Option<&'static str>,
    /// The nearest comment above it.
    pub comment: String,
}

impl Example {
    /// For `waybill node`.
    pub const NODE: Self =
        Example { file_name: "node.toml", text: include_str!("../../../../docs/examples/node.toml") };
    /// For `waybill connector`.
    pub const CONNECTOR: Self =
        Example { file_name: "connector.toml", text: include_str!("../../../../docs/examples/connector.toml") };
    pub(super) const ALL: [Self; 2] = [Self::NODE, Self::CONNECTOR];

    /// Parses the example, and returns its settings in the order in which they appear.
    pub fn settings(&self) -> Vec<Described> {
        let mut settings = Vec::new();
        let mut section = "";
        let mut comment = Vec::new();
        let mut in_comment = false;
        let mut table = None;
        for line in self.text.lines() {
            let setting = |prefix| line.strip_prefix(prefix)?.split_once(" = ");
            let continues = std::mem::take(&mut in_comment);
            if let Some((name, value)) = setting("#: ").or_else(|| setting("#   ")) {
                let default = line.starts_with("#:").then_some(value);
                let name = table.map_or(name.into(), |table| format!("{table}.1.{name}"));
                settings.push(Described { section, name, default, comment: comment.join(" ") });
            } else if let Some(header) = line.strip_prefix("#   [[") {
                table = header.strip_suffix("]]");
            } else if let Some(title) = line.strip_prefix("## ") {
                section = title;
                comment.clear();
            } else if let Some(words) = line.strip_prefix("# ") {
                if !continues {
                    comment.clear();
                }
                comment.push(words);
                in_comment = true;
            }
        }
        settings
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.settings().iter().any(|setting| setting.name == name)
    }
}
