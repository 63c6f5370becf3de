//! This module renders the HTML documents of a certificate and of the stand-alone checker.
//!
//! Both embed the same script and style, and neither loads anything from elsewhere.

use super::batches::Batch;
use super::schemas::SignedSchema;
use super::{ledger, signed, summary};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use ring::digest::{SHA256, digest};
use std::sync::LazyLock;

pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");
const STYLE: &str = include_str!("assets/sheet.css");
/// The script's modules. Each one comes after the modules that it imports.
const MODULES: &[&str] = &[
    include_str!("assets/wire.js"),
    include_str!("assets/entries.js"),
    include_str!("assets/receipt.js"),
    include_str!("assets/roots.js"),
    include_str!("assets/output.js"),
    include_str!("assets/entropy.js"),
    include_str!("assets/zstd.js"),
    include_str!("assets/codecs.js"),
    include_str!("assets/content.js"),
    include_str!("assets/chosen.js"),
    include_str!("assets/check.js"),
    include_str!("assets/reading/text.js"),
    include_str!("assets/reading/numbers.js"),
    include_str!("assets/reading/layout.js"),
    include_str!("assets/reading/values.js"),
    include_str!("assets/reading/avro-schema.js"),
    include_str!("assets/reading/avro.js"),
    include_str!("assets/reading/protobuf.js"),
    include_str!("assets/reading/registry.js"),
    include_str!("assets/reading/reading.js"),
    include_str!("assets/schemas.js"),
    include_str!("assets/sha256.js"),
    include_str!("assets/times.js"),
    include_str!("assets/elements.js"),
    include_str!("assets/records.js"),
    include_str!("assets/view.js"),
    include_str!("assets/summary.js"),
    include_str!("assets/main.js"),
];
/// In Base64, this many bytes make a line of 76 characters, as in MIME.
const BYTES_PER_LINE: usize = 57;
/// Mail allows lines of 998 characters. A longer line of content is broken here, by a comment.
const LINE_CHARS_MAX: usize = 800;

/// The modules joined into one script. Their comments are kept, so that an opponent's expert can review the code.
static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let lines = MODULES.iter().flat_map(|module| module.lines()).filter(|line| !line.starts_with("import "));
    lines.flat_map(|line| [line.strip_prefix("export ").unwrap_or(line), "\n"]).collect()
});

/// The content security policy of both pages: only their own script and style, and no request to anywhere.
pub fn policy() -> String {
    let [script, style] = [SCRIPT.as_str(), STYLE].map(|text| STANDARD.encode(digest(&SHA256, text.as_bytes())));
    format!(
        "default-src 'none'; script-src 'sha256-{script}'; style-src 'sha256-{style}'; img-src data:; base-uri 'none'; \
         form-action 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    )
}

/// Returns the stand-alone checker, which reads a certificate as data and does not run its script.
pub fn checker() -> String {
    let body = html! {
        label #choose .drop { "Drop a certificate here, or choose one." input type="file"; }
        div #summary {}
        p #verdict .verdict.caution role="status" { strong { "This page needs JavaScript." } }
        div #signed hidden {}
        (comparison(false))
        section #ledger hidden { (ledger_heading()) div #events {} }
        footer {
            h2 { "What this shows" }
            p {
                "This page checks the content and the signatures of sender and receiver, up to their root keys. It is worth as much \
                 as its source: take it from your own copy of Waybill or your own node, never from the other side."
            }
            (command())
        }
    };
    document("Certificate checker", body)
}

/// `blocks` are the ids and bytes of the data that the page carries.
pub(super) fn certificate(batches: &[Batch], schemas: &[SignedSchema], blocks: &[(&str, &[u8])]) -> String {
    let parties = signed::parties(batches, schemas);
    let body = html! {
        div #summary { (summary::part(batches, &parties)) }
        p #verdict .verdict.caution role="status" {
            strong { "Not checked." }
            noscript { " Anybody could have edited this text." }
            " To check it, save this file and open it in a current browser with JavaScript."
        }
        div #signed { (signed::part(batches, &parties, schemas)) }
        (comparison(batches.iter().any(|batch| batch.story.file().is_some())))
        section #ledger { (ledger_heading()) (ledger::part(batches)) }
        footer {
            h2 { "How to check this yourself" }
            p {
                strong { "A page that checks itself convinces no opponent," }
                " since whoever made it could have changed the check too. Open this file in a checker that you trust: "
                code { "checker.html" } " in Waybill's package, or Receipts on the web page of your own node."
            }
            (command())
            p.note { "The proof is in the file, not in a printout. What it does not mention may still have happened." }
        }
        @for (id, bytes) in blocks {
            pre hidden id=(id) { @for line in bytes.chunks(BYTES_PER_LINE) { "\n" (STANDARD.encode(line)) } "\n" }
        }
    };
    document("Delivery certificate", body)
}

/// Returns the release that wrote the page, if `line` is the page's `generator` tag.
pub(super) fn release_in(line: &str) -> Option<&str> {
    let release = line.strip_prefix("<meta name=\"generator\" content=\"waybill ")?.strip_suffix("\">")?;
    release.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".+-".contains(&byte)).then_some(release)
}

fn comparison(is_shown: bool) -> Markup {
    html! {
        div #compare hidden[!is_shown] {
            label.drop { "Drop your copy of the file here to compare it. It stays on this computer." input type="file"; }
            p #compared .verdict role="status" {}
        }
    }
}

fn ledger_heading() -> Markup {
    html! {
        h2 { "When, and witnessed by whom" }
        p.note { "No browser checks this part. Only the command below does." }
    }
}

fn command() -> Markup {
    html! {
        p {
            "To check everything, run " code { "waybill receipt verify FILE --genesis genesis.json" }
            " with your own copy of the network's genesis file."
        }
    }
}

fn document(title: &str, body: Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8"; "\n"
                meta name="generator" content={ "waybill " (RELEASE) }; "\n"
                meta http-equiv="Content-Security-Policy" content=(policy()); "\n"
                meta name="viewport" content="width=device-width, initial-scale=1"; "\n"
                link rel="icon" href="data:,";
                title { (title) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                h1 { (title) }
                (PreEscaped(for_mail(&body.into_string())))
                script type="module" { (PreEscaped(SCRIPT.as_str())) }
            }
        }
        "\n"
    };
    page.into_string()
}

/// Converts markup to ASCII in short lines, which survive the conversions that mail systems make.
fn for_mail(markup: &str) -> String {
    let mut ascii = String::with_capacity(markup.len());
    let mut line_start = 0;
    // The character that ends the tag or the character reference that is being copied.
    let mut closing = None;
    for character in markup.replace("</p>", "</p>\n").replace("</li>", "</li>\n").replace("</tr>", "</tr>\n").chars() {
        if closing.is_none() && ascii.len() - line_start >= LINE_CHARS_MAX {
            ascii.push_str("<!--\n-->");
            line_start = ascii.len();
        }
        match character.is_ascii() {
            true => ascii.push(character),
            false => ascii.push_str(&format!("&#{};", u32::from(character))),
        }
        match (closing, character) {
            (_, '\n') => line_start = ascii.len(),
            (None, '<') => closing = Some('>'),
            (None, '&') => closing = Some(';'),
            _ => closing = closing.filter(|closing| *closing != character),
        }
    }
    ascii
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_cannot_end_its_element_or_be_taken_for_data() {
        for text in [
            "</script",
            "<!--",
            "id=\"waybill-receipt\">",
            "id=\"waybill-context\">",
            "id=\"waybill-schemas\">",
            "\r",
            " \n",
        ] {
            assert!(!SCRIPT.contains(text) && !STYLE.contains(text), "{text}");
        }
        let page = checker();
        assert!(page.is_ascii() && page.lines().all(|line| line.len() < 998));
        assert_eq!(page.lines().find_map(release_in), Some(RELEASE));
    }

    #[test]
    fn a_long_line_of_content_is_broken_outside_tags_and_references() {
        let markup = html! { @for _ in 0..500 { span.bytes { "ü<&" } } }.into_string();
        let mailed = for_mail(&markup);
        assert!(mailed.lines().count() > 10 && mailed.lines().all(|line| line.len() < 998));
        assert_eq!(mailed.replace("<!--\n-->", "").replace("&#252;", "ü"), markup);
        assert!(mailed.split("<!--\n-->").all(|line| line.ends_with(['>', ';'])));
    }
}
