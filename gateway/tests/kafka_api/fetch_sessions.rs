//! Tests fetch sessions (KIP-227), of which a connection has one at a time.

use crate::network::acme;
use crate::requests::*;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::ForgottenTopic;
use waybill_test_wire::Client;

#[test]
fn a_session_remembers_its_partitions_and_answers_those_that_have_news() {
    for version in [7, 12, 16] {
        let name = &format!("sessions-news-{version}");
        let client = &mut acme_with(creatable(name).with_num_partitions(2));
        wait_until_known(client, name);
        let id = described(client, name).topic_id;
        let from = |partition, offset| with_topic_id(fetch_request(name, vec![fetch_partition(partition, offset)]), id);
        let opened = client.ask(version, &from(0, 0).with_session_epoch(0));
        assert!(opened.session_id > 0 && opened.responses.len() == 1);
        let same = FetchRequest::default;
        let forgotten =
            ForgottenTopic::default().with_topic(topic_name(name)).with_topic_id(id).with_partitions(vec![0]);
        // Whether partition 0 grows first, and the partitions that are answered.
        let steps: [(&str, bool, FetchRequest, &[i32]); 8] = [
            ("nothing new", false, same(), &[]),
            ("a partition joins", false, from(1, 0), &[1]),
            ("a batch", true, same(), &[0]),
            ("the position has not moved", false, same(), &[0]),
            ("it has moved", false, from(0, 1), &[]),
            ("forgotten", true, same().with_forgotten_topics_data(vec![forgotten]), &[]),
            ("an error", false, from(7, 0), &[7]),
            ("the error again", false, same(), &[7]),
        ];
        for (epoch, (what, grows, request, expected)) in (1..).zip(steps) {
            if grows {
                append(client, name, batch(&["news"]));
            }
            let response = client.ask(version, &request.with_session_id(opened.session_id).with_session_epoch(epoch));
            assert_eq!((response.error_code, response.session_id), (0, opened.session_id), "{what}");
            let answered = response.responses.iter().flat_map(|topic| &topic.partitions).map(|one| one.partition_index);
            assert_eq!(Vec::from_iter(answered), expected, "{version}: {what}");
        }
    }
}

#[test]
fn a_session_is_its_connections_until_it_is_closed_or_replaced() {
    let name = "sessions-lifetime";
    let client = &mut acme_with_topic(name);
    let other = &mut Client::connect(acme());
    let ask = |client: &mut Client, id, epoch| {
        let request = fetch_request(name, vec![fetch_partition(0, 0)]).with_session_id(id).with_session_epoch(epoch);
        let response = client.ask(12, &request);
        (response.error_code, response.session_id, response.responses.len())
    };
    let unknown = (code::FETCH_SESSION_ID_NOT_FOUND, 0, 0);
    assert_eq!(ask(client, -1, -1), (0, 0, 1), "kafka-go ends a session that never was");
    let first = ask(client, 0, 0).1;
    assert_eq!((ask(other, first, 1), ask(client, first, 1)), (unknown, (0, first, 0)));
    let second = ask(client, 0, 0).1;
    assert_eq!(ask(client, first, 2), unknown);
    assert_eq!((ask(client, second, -1), ask(client, second, 1)), ((0, 0, 1), unknown));
    let third = ask(client, 0, 0).1;
    assert_eq!(ask(client, third, 2).0, code::INVALID_FETCH_SESSION_EPOCH);
}
