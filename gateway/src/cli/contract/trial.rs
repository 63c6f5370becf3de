//! `waybill contract test` runs a contract's test cases in the same sandbox that nodes use.

use super::cases::{self, Case, Expected};
use super::project;
use crate::cli::{CliError, Output};
use serde_json::json;
use std::fmt::Debug;
use std::path::PathBuf;
use waybill_sandbox::{Batch, Call, Decision, Delivery, Hook, Module, Permission, Run, State, Verdict};
use waybill_storage::text_file;
use waybill_types::plural::count;

#[derive(Debug, clap::Args)]
pub struct TestArguments {
    /// A contract's directory, which is built first, or a .wasm file.
    #[arg(default_value = ".")]
    path: PathBuf,
    /// The cases. The default is cases.toml beside the module.
    #[arg(long, value_name = "FILE")]
    cases: Option<PathBuf>,
}

pub fn run(TestArguments { path, cases }: TestArguments, out: &Output) -> Result<(), CliError> {
    let (file, module) = project::load(&path)?;
    let shown = file.display();
    let hooks: Vec<_> = Hook::ALL.into_iter().filter(|hook| module.has(*hook)).map(Hook::name).collect();
    say!(out, "{shown}: {} bytes, {}\nsha256 {}\n", module.bytes().len(), hooks.join(", "), module.hash());
    let bytes = module.bytes().len();
    let sha256 = module.hash().to_string();
    out.fields(json!({ "file": shown.to_string(), "bytes": bytes, "sha256": sha256, "hooks": hooks, "cases": [] }));

    let cases_file = cases.unwrap_or_else(|| file.with_file_name(project::CASES));
    let mut cases = text_file::read(&cases_file)
        .map_err(|error| CliError::Usage(format!("{error}; name the cases with --cases")))
        .and_then(|text| cases::parse(&text))
        .map_err(|error| CliError::file(&cases_file, error))?;
    let mut state = State::default();
    let mut failed = 0;
    for case in &mut cases {
        let run = call(&module, case, &mut state);
        let mut mismatches = mismatches(case, &run);
        if !module.has(case.hook) {
            mismatches.push(format!("the module does not export `{}`", case.hook));
        }
        failed += usize::from(!mismatches.is_empty());
        report(case, &run, &mismatches, out);
    }
    if failed > 0 {
        return Err(CliError::CheckFailed(format!("{failed} of {} failed", count(cases.len(), "case"))));
    }
    say!(out, "\n{} of {} passed", cases.len(), count(cases.len(), "case"));
    Ok(())
}

/// Calls the case's hook. A transformation changes the case's record in place.
fn call(module: &Module, case: &mut Case, state: &mut State) -> Run<Verdict> {
    let Case { partition, time_ms, offset, principal, producer, release, .. } = *case;
    let Case { record_count, size_bytes, max_timestamp_ms, ref sender, .. } = *case;
    let call = Call { topic: &case.topic, partition, owner: &case.owner, org: &case.org, time_ms };
    let batch = Batch { offset, sender, principal, record_count, size_bytes, max_timestamp_ms };
    let run = match case.hook {
        Hook::OnProduce => return module.on_produce(&call, &batch, state),
        Hook::OnDecide => module.on_decide(&call, &Decision { offset, sender, producer, principal, release }, state),
        Hook::OnFetch => module.on_fetch(&call, &batch, state),
        Hook::OnDeliver => {
            let delivery = Delivery { first: offset, last: offset.saturating_add(i64::from(record_count) - 1) };
            module.on_deliver(&call, &delivery, state).map(|()| Permission::Allow)
        }
        Hook::Check => module.check().run(&mut case.record),
        // A sender checks the record after transforming it, so the test does too.
        Hook::Transform => match module.transform().run(&mut case.record) {
            Run { result: Ok(Permission::Allow), fuel, .. } => {
                let checked = module.check().run(&mut case.record);
                Run { fuel: fuel + checked.fuel, ..checked }
            }
            refused => refused,
        },
    };
    run.map(|permission| match permission {
        Permission::Allow => Verdict::Allow,
        Permission::Deny(reason) => Verdict::Deny(reason),
    })
}

fn verdict_and_reason(run: &Run<Verdict>) -> (&'static str, String) {
    match &run.result {
        Ok(Verdict::Allow) => ("allow", String::new()),
        Ok(Verdict::Deny(reason)) => ("deny", reason.clone()),
        Ok(Verdict::Hold { reason, timeout_ms }) => ("hold", format!("{reason} (for {timeout_ms} ms)")),
        Err(fault) => ("fault", fault.to_string()),
    }
}

fn mismatches(case: &Case, run: &Run<Verdict>) -> Vec<String> {
    let Expected { verdict, reason, events, key, value, headers } = &case.expected;
    let (actual_verdict, actual_reason) = verdict_and_reason(run);
    let emitted = run.events.iter().map(|event| event.name.clone()).collect();
    let missing = reason.as_ref().filter(|part| !actual_reason.contains(*part));
    let found = [
        (verdict != actual_verdict).then(|| format!("expected {verdict}")),
        missing.map(|part| format!("expected a reason with {part:?}")),
        mismatch("events", events.as_ref(), Some(&emitted)),
        mismatch("key", key.as_ref(), case.record.key.as_ref()),
        mismatch("value", value.as_ref(), case.record.value.as_ref()),
        mismatch("headers", headers.as_ref(), Some(&case.record.headers)),
    ];
    found.into_iter().flatten().collect()
}

fn mismatch<T: Debug + PartialEq>(what: &str, expected: Option<&T>, actual: Option<&T>) -> Option<String> {
    let expected = expected.filter(|_| expected != actual)?;
    let actual = actual.map_or("null".into(), |actual| format!("{actual:?}"));
    Some(format!("expected the {what} {expected:?}, got {actual}"))
}

fn report(case: &Case, run: &Run<Verdict>, mismatches: &[String], out: &Output) {
    let (verdict, reason) = verdict_and_reason(run);
    let fields = json!({
        "name": case.name,
        "passed": mismatches.is_empty(),
        "verdict": verdict,
        "reason": reason,
        "fuel": run.fuel,
        "mismatches": mismatches,
    });
    out.push("cases", fields);
    let mark = if mismatches.is_empty() { "ok" } else { "FAILED" };
    let colon = if reason.is_empty() { "" } else { ": " };
    say!(out, "{mark:6} {:>7} fuel  {} -> {verdict}{colon}{reason}", run.fuel, case.name);
    let events = run.events.iter().map(|event| format!("event {}: {}", event.name, event.data));
    for line in events.chain(mismatches.iter().cloned()) {
        say!(out, "{:21}{line}", "");
    }
}
