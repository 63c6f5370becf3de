//! Takes on a new supplier near the end of every run. Whatever acme's nodes have been through, the supplier must get
//! the terms of its invitation without a second `apply`, although they lose power, and must not get a revoked one.

use crate::Sim;
use crate::system::random;
use crate::workload::any_of;

const FILE: &str = r#"
    topic = [{ name = "to-hooli" }, { name = "not-to-hooli" }]

    [[partner]]
    name = "hooli"
    budget = { bytes = "7GB" }
    grant = [{ topics = "to-hooli", access = "read" }, { topics = "not-to-hooli", access = "read" }]
    ask = [{ topic = "hooli.bills", label = "Bills" }]
    feed = [{ topic = "hooli.bills", every = "30d" }]"#;

pub(super) fn take_on(sim: &mut Sim) {
    sim.note("hooli is invited");
    let ours = sim.machines_of("acme");
    let [inviter, other] = [(); 2].map(|()| *any_of(&ours).expect("acme has a node"));
    let printed = sim.apply(inviter, FILE, "");
    sim.says(other, "access", "hooli may read not-to-hooli");
    sim.waybill(other, "access revoke hooli not-to-hooli");
    sim.join_invited("hooli", inviter, &printed, |sim| {
        sim.sleep(random(|random| random.millis(0, 200)));
        ours.iter().for_each(|name| sim.power_cut(name));
        sim.start(&ours);
    });

    sim.says("hooli", "status", "acme asks to read the records in your topic bills");
    sim.waybill("hooli", "access approve acme bills");
    for (sender, reader, topic) in [("acme", "hooli", "to-hooli"), ("hooli", "acme", "bills")] {
        sim.send(sender, topic, "a=1");
        sim.reads(reader, &format!("{sender}.{topic}"), "0:a=1");
    }
    sim.says(other, "partner show hooli", "7.0 GB");
    sim.says(other, "feed", "every 30d");
    let access = sim.waybill(inviter, "access");
    assert!(!access.contains("not-to-hooli"), "a revoked term has taken effect: {access}");
}
