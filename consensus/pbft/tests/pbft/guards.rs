//! Checks that the table of guards matches the source. `just guards` shows that each guard is needed: see
//! `guards/main.rs`.

#[path = "../../guards/table.rs"]
mod table;

use std::collections::BTreeSet;

#[test]
fn every_guard_of_the_table_stands_in_the_source_exactly_once() {
    let guards = table::read().unwrap();
    let files: BTreeSet<&str> = guards.iter().map(|guard| guard.file.as_str()).collect();
    let mut problems = Vec::new();
    for file in files {
        let source = table::source(file).unwrap();
        let located = guards.iter().filter(|guard| guard.file == file).map(|guard| guard.locate(&source));
        problems.extend(located.filter_map(Result::err));
        if problems.is_empty() {
            problems.extend(table::switch(&guards, file, &source).err());
        }
    }
    assert!(
        problems.is_empty(),
        "the source has changed: mend guards.txt, then `just guards`\n{}",
        problems.join("\n")
    );
}

#[test]
fn every_guard_is_caught_or_has_a_reason_why_it_cannot_be() {
    let guards = table::read().unwrap();
    assert!(guards.len() >= 60, "{} guards", guards.len());
    for guard in guards {
        let caught = !guard.tests.is_empty() || !guard.seeds.is_empty();
        assert_ne!(caught, guard.redundant.is_some(), "{}: a test or a seed, or else a reason", guard.name);
    }
}

#[test]
fn every_test_that_the_table_names_exists() {
    for guard in table::read().unwrap() {
        for test in &guard.tests {
            assert!(exists(test), "{}: there is no test {test}", guard.name);
        }
    }
}

#[test]
fn every_test_that_the_byzantine_plan_names_exists() {
    let plan = table::source("tests/mod.rs").unwrap();
    let rows = plan.lines().filter(|line| line.starts_with("//! | ") && line.contains("::"));
    let own = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).filter(|name| {
        let words = name.split("::").count();
        words == 2 && !name.ends_with("::tests") && !name.starts_with("partition::")
    });
    let own: BTreeSet<&str> = own.collect();
    assert!(own.len() > 50, "{} tests", own.len());
    let missing: Vec<&&str> = own.iter().filter(|name| !exists(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Whether there is such a unit test of this package, or a script of that name.
fn exists(test: &str) -> bool {
    let Some((modules, name)) = test.rsplit_once("::") else { return false };
    let modules = modules.replace("::", "/");
    let files = [format!("tests/{modules}.rs"), format!("tests/{modules}/mod.rs")];
    let written = files.iter().filter_map(|file| table::source(file).ok());
    written.into_iter().any(|source| source.contains(&format!("fn {name}()")))
        || (modules == "scripts" && table::source(&format!("tests/scripts/{name}.txt")).is_ok())
}
