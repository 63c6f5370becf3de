//! Tests that a schema topic is restored like any other topic.
//!
//! Its offsets then have a gap, and a schema may be lost.

mod full_run {
    use serde_json::Value;
    use waybill_compat_tests::librdkafka::{Record, produce};
    use waybill_compat_tests::schemas::{self, Apicurio, OPEN, framed};
    use waybill_compat_tests::turn;

    use super::super::*;

    #[test]
    #[ignore = "slow: takes a minute; needs Maven and Java"]
    fn schemas_come_back_with_their_sender_and_a_lost_one_is_shared_again() {
        let _turn = turn::take();
        let registry = Apicurio::spawn();
        let organisations = Organisations::with_nodes(&[("acme", "acme"), ("globex", "globex")]);
        ["acme", "globex"].into_iter().for_each(|name| configure(&organisations, name));
        organisations.configure("acme", &format!("schema.registry.url = '{}'", registry.url()));
        let api = schemas::configure(&organisations, "globex", OPEN);
        let mut story = Story { organisations: &organisations, nodes: organisations.start() };
        let [kept, lost, new] =
            ["\"int\"", "\"long\"", "\"string\""].map(|text| registry.register("orders-value", "AVRO", text, &[]));
        let send = |id| {
            let record = Record { value: Some(framed(id, b"\0")), ..Record::default() };
            produce(&organisations.kafka("acme"), "orders", &[], &[record]);
        };
        let becomes = |id: u32, status: u16| {
            let asked = || http::get(&api, &format!("/schemas/ids/{id}?subject=orders-value"));
            eventually(&format!("{status} for schema {id}"), LIMIT, || asked().filter(|it| it.0 == status));
        };

        // Globex pulls only when it is asked, so nobody has the second schema but acme.
        story.share("acme", "orders", &[BY_OWNER, ("waybill.schemas", "acme"), ("waybill.pull", "lazy")], &["globex"]);
        send(kept);
        story.back_up("acme");
        send(lost);
        story.verified_receipt("globex", "orders", 1);
        story.lose("acme");
        becomes(kept, 503);
        story.restore("acme", "").expect_success("the restore");
        story.resume("acme");
        send(new);
        [kept, new].into_iter().for_each(|id| becomes(id, 200));
        becomes(lost, 503);

        let name = eventually("acme misses the schema", LIMIT, || {
            let losses: Value = serde_json::from_str(&story.at("acme", "payload lost --json").text()).ok()?;
            losses
                .as_array()?
                .iter()
                .filter_map(|it| it["topic"].as_str())
                .find(|it| *it != "orders")
                .map(str::to_owned)
        });
        story.at("acme", &format!("payload lost --skip --topic {name}")).expect_success("giving it up");
        becomes(lost, 404);
        send(lost);
        becomes(lost, 200);
    }
}
