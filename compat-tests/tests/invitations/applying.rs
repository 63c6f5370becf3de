//! Tests that `waybill apply --prune` takes away only what its operator has seen and meant.

use serde_json::Value;
use std::process::Command;
use std::{env, fs};
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::companies::{Machine, at_home};
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{binary, command, turn};

/// Runs the last line of a preview in a shell, as somebody who pastes it would.
fn paste(machine: &Machine, preview: &str) -> Finished {
    let path = format!("{}:{}", binary::waybill().parent().unwrap().display(), env::var("PATH").unwrap());
    let mut shell = Command::new("sh");
    at_home(shell.args(["-c", preview.lines().last().unwrap()]).env("PATH", path), machine.harness().path());
    command::run(&mut shell, b"", LIMIT)
}

fn is_granted(machine: &Machine, topic: &str) -> bool {
    machine.says("apply --export").contains(&format!("topics = \"{topic}\""))
}

#[test]
fn the_previews_command_removes_what_was_shown_and_an_empty_file_prunes_only_on_request() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let _globex = Machine::guest(&acme.invite("globex"), false);
    ["kept", "old"].iter().for_each(|topic| _ = acme.says(&format!("access grant globex {topic}")));
    let file = "partner = [{ name = 'globex', grant = [{ topics = 'kept', access = 'read' }] }]";
    fs::write(acme.path("Bob's.toml"), file).unwrap();

    let preview = acme.says("apply --dry-run Bob's.toml --prune");
    acme.says("access grant globex unseen");
    let refused = paste(&acme, &preview);
    assert!(!refused.status.success() && refused.stderr.contains("not those of the preview"), "{refused:?}");
    assert!(is_granted(&acme, "old") && is_granted(&acme, "unseen"));
    let preview = acme.says("apply --dry-run Bob's.toml --prune");
    for _ in 0..2 {
        paste(&acme, &preview).expect_success(&preview);
        assert_eq!(["kept", "old", "unseen"].map(|topic| is_granted(&acme, topic)), [true, false, false]);
    }

    for empty in
        ["", "\u{feff}", "# partners\r\n", "[template.supplier]\ngrant = [{ topics = 'kept', access = 'read' }]"]
    {
        fs::write(acme.path("empty.toml"), empty).unwrap();
        acme.refuses("apply empty.toml --prune", "add --allow-empty");
    }
    let preview: Value = serde_json::from_str(&acme.run("apply empty.toml --prune --dry-run --json").text()).unwrap();
    assert!(is_granted(&acme, "kept"));
    paste(&acme, preview["command"].as_str().unwrap()).expect_success("the offered command");
    assert!(!is_granted(&acme, "kept"));
}

#[test]
fn a_small_file_that_would_not_fit_into_memory_is_refused_without_a_node() {
    let machine = Machine::default();
    let grants = String::from_iter((0..2500).map(|at| format!("{{ topics = 't{at}-{{partner}}', access = 'read' }},")));
    let partners = String::from_iter((0..2500).map(|at| format!("{{ name = 's{at}', kind = 's' }},")));
    fs::write(machine.path("big.toml"), format!("partner = [{partners}]\n[template.s]\ngrant = [{grants}]")).unwrap();
    machine.refuses("apply big.toml", "6,250,000 entries, and the limit is 2,000,000");
}
