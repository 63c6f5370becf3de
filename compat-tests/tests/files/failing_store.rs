//! Tests a reader whose database has become read-only, as a managed database does when it is full.

use std::fs;
use waybill_compat_tests::alerts;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_servers::postgres::Postgres;

#[test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
fn a_reader_that_cannot_store_a_file_serves_it_raises_an_alert_and_signs_only_once_it_has_a_copy() {
    let database = Postgres::start();
    let acme = Machine::founder("acme");
    let mut globex = Machine::default();
    globex.says(&format!("join {} {}", acme.invite("globex"), globex.flags(false)));
    let settings = globex.path("node/node.toml");
    let store = format!("payload.store = '{}'\n", database.address());
    fs::write(&settings, store + &fs::read_to_string(&settings).unwrap()).unwrap();
    globex.start();
    for name in ["first", "second"] {
        fs::write(acme.path(name), name.repeat(50_000)).unwrap();
    }
    acme.says("access grant globex invoices");
    acme.says("file send invoices first --wait");
    let receipt = || {
        acme.says("file receipt invoices second -o second.receipt");
        acme.says("receipt verify second.receipt --genesis node/genesis.json --file second")
    };

    set_read_only(&database, "on");
    acme.says("file send invoices second");
    eventually("globex serves the file", LIMIT, || {
        globex.run("file get acme.invoices second -o copy").status.success().then_some(())
    });
    alerts::expect(&globex.http(), "not-stored", Some("globex"));
    let said = receipt();
    assert!(!said.contains("checked ") && !said.contains("received "), "globex has signed without a copy: {said}");

    set_read_only(&database, "off");
    eventually("globex has signed for the file", LIMIT, || receipt().contains("checked ").then_some(()));
    alerts::expect_end(&globex.http(), "not-stored");
    globex.kill();
    globex.start();
    globex.says("file get acme.invoices second --own-copy -o own");
    assert_eq!(fs::read(globex.path("own")).unwrap(), fs::read(acme.path("second")).unwrap());
}

fn set_read_only(database: &Postgres, value: &str) {
    database.run(&format!("ALTER SYSTEM SET default_transaction_read_only = {value}"));
    database.run("SELECT pg_reload_conf()");
    eventually("the database has its new setting", LIMIT, || {
        (database.run("SHOW default_transaction_read_only").trim() == value).then_some(())
    });
}
