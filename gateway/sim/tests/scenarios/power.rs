//! Machines lose their power.

use waybill_sim::scenario;

#[test]
fn what_four_nodes_have_acknowledged_survives_a_power_cut_of_all() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=first");
        sim.send("acme", "orders", "b=second");
        sim.machines().into_iter().for_each(|name| sim.power_cut(name));
        sim.start(&sim.machines());
        sim.reads("globex", "orders", "0:a=first 1:b=second");
        sim.has_signed("notary", "orders", 1, "received globex");
        sim.settle();
    });
}
