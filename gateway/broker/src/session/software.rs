//! This module recognises client libraries, and records what each does about a topic that is not there.

use kafka_protocol::messages::ApiVersionsRequest;
use std::sync::{Arc, OnceLock};

/// The libraries that are treated differently from the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Library {
    Java,
    /// librdkafka, alone or within Confluent's clients for other languages.
    Librdkafka,
    KafkaPython,
    FranzGo,
}

/// What a connection has said about its client library. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Software(Arc<OnceLock<Library>>);

impl Software {
    /// Takes note of the name in a request (KIP-511). Versions before 3 have none.
    pub fn note(&self, request: &ApiVersionsRequest) {
        let library = match request.client_software_name.as_str() {
            "apache-kafka-java" => Library::Java,
            "librdkafka" => Library::Librdkafka,
            name if name.starts_with("confluent-kafka-") => Library::Librdkafka,
            "kafka-python" => Library::KafkaPython,
            "kgo" => Library::FranzGo,
            _ => return,
        };
        self.0.get_or_init(|| library);
    }

    /// Whether the client has introduced itself as Apache Kafka's Java client.
    pub fn is_java(&self) -> bool {
        self.0.get() == Some(&Library::Java)
    }

    /// Whether the client may be a producer, and keeps asking if Metadata answers with `LEADER_NOT_AVAILABLE`. Such a
    /// producer chooses partitions only once it knows the real ones.
    ///
    /// Producers and consumers send the same request, so a library qualifies only if its consumers outlast that error
    /// too, or if its default client id tells the two apart.
    pub fn waits_for_partitions(&self, client_id: &str) -> bool {
        match self.0.get() {
            // A consumer's `partitionsFor` would time out, so one that has its default id is spared.
            Some(Library::Java) => !client_id.starts_with("consumer-"),
            Some(Library::Librdkafka | Library::KafkaPython) => true,
            // A consumer of franz-go would not join its group before the grant, and so could skip the first records.
            Some(Library::FranzGo) => false,
            // aiokafka gives no name. KafkaJS, sarama and kafka-go pass the error on to a consumer's application.
            None => client_id.starts_with("aiokafka-producer-"),
        }
    }

    /// Whether a consumer is known to go on with its other topics when one of them is unknown. KafkaJS, sarama and
    /// kafka-go do not: they rely on the broker to create the topic again.
    pub fn outlasts_unknown_topics(&self) -> bool {
        self.0.get().is_some()
    }
}
