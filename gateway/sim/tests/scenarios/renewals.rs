//! Tests renewing certificates while nodes run.

use crate::common::assert_has;
use std::fs;
use waybill_sim::scenario;

const EXPIRY: &str = "waybill_certificate_expiry_timestamp_seconds";

#[test]
fn a_node_shows_a_renewed_certificate_without_a_restart_and_keeps_the_old_one_for_a_bad_one() {
    scenario(|sim| {
        sim.two_companies();
        let first = sim.metric("acme", EXPIRY);
        sim.offline("node init --org acme --id 1 --keys acme/keys --address acme:9094");
        let renew = "org admit request.json --root acme.root -o acme/keys/tls.crt.der";
        sim.offline(renew);
        sim.reload("acme");
        sim.logs("acme", "the certificate was reloaded");
        assert!(first > 0.0 && sim.metric("acme", EXPIRY) > first);

        fs::copy("globex/keys/tls.crt.der", "acme/keys/tls.crt.der").expect("files of the run");
        sim.reload("acme");
        sim.logs("acme", "the certificate was not loaded: keeping the old one");
        assert!(sim.metric("acme", EXPIRY) > first);
        assert_has(&sim.try_offline("config check acme/node.toml").stderr, &["tls.crt.der: "]);
        sim.offline(renew);
        sim.offline("config check acme/node.toml");
    });
}
