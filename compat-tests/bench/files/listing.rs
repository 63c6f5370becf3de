//! This module measures S3's listings of a private topic with many empty files.

use std::fs::{self, File};
use std::time::Instant;

use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::eventually;
use waybill_compat_tests::{binary, http, process};

use super::{LIMIT, run};

/// The benchmark has its own network namespace.
const S3: &str = "127.0.0.1:9000";
const FOLDERS: usize = 100;

pub fn measure(count: usize) {
    let organisations = Organisations::new();
    let config = fs::read_to_string(organisations.config("acme")).expect("its configuration");
    fs::write(
        organisations.config("acme"),
        config.replace(
            "default.readers",
            &format!("s3.listener = '{S3}'\ns3.tls.enable = false\ns3.anonymous.enable = true #"),
        ),
    )
    .expect("a file of ours");
    let mut nodes = organisations.start();
    let folder = organisations.path().join("invoices");
    fs::create_dir(&folder).expect("a directory of ours");
    for number in 0..count / FOLDERS {
        File::create(folder.join(format!("invoice-{number:08}.xml"))).expect("a file of ours");
    }
    let broker = organisations.kafka("acme");
    let started = Instant::now();
    for number in 0..FOLDERS {
        let mut send = binary::command(&["file", "send", "many", "--config", "waybill.ordering=owner"]);
        run(send.args(["--bootstrap-server", &broker, "--prefix", &format!("{number:02}/")]).arg(&folder));
    }
    println!("\n{count} files, sent in {:.0?}", started.elapsed());
    let list = |query: &str| http::get(S3, &format!("/many?list-type=2&{query}")).filter(|(status, _)| *status == 200);
    for (what, element, expected) in [("1,000 files", "<Key>", 1000), ("100 folders", "<CommonPrefixes>", FOLDERS)] {
        let page = |number| {
            let query = if expected == FOLDERS { "delimiter=/".into() } else { format!("start-after={number:02}/") };
            let started = Instant::now();
            let page = list(&query);
            let took = started.elapsed();
            assert_eq!(page.expect("a page").1.matches(element).count(), expected);
            took
        };
        let mut times: Vec<_> = (0..FOLDERS).map(page).collect();
        times.sort();
        println!("a page of {what}: {:.1?} in the median, at most {:.1?}", times[FOLDERS / 2], times[FOLDERS - 1]);
    }
    take(&mut nodes, "acme").terminate();
    let started = Instant::now();
    let acme = organisations.spawn("acme");
    eventually("acme lists again", LIMIT, || list("max-keys=1"));
    println!(
        "after a start the first page takes {:.0?}, and the node has {} MB",
        started.elapsed(),
        process::resident_bytes(acme.pid()) / 1_000_000
    );
}
