//! These tests use a server with fixed answers to imitate Confluent's registry. They cover what Apicurio's registry
//! cannot show: GUIDs, contexts, logins and faults.

use super::*;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};

/// Answers these paths with their queries, and notes each request with its login.
async fn serving(answers: Vec<(&'static str, u16, Value)>) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let asked = Arc::new(Mutex::new(Vec::new()));
    let noted = asked.clone();
    let service = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let login = request.headers().get("authorization").map_or("", |it| it.to_str().unwrap());
        let uri = request.uri().to_string();
        noted.lock().push(format!("{uri} {login}"));
        let found = answers.iter().find(|(path, ..)| uri == *path);
        let (status, body) = found.map_or((404, json!({"error_code": 40401})), |it| (it.1, it.2.clone()));
        std::future::ready(hyper::Response::builder().status(status).body(body.to_string()))
    });
    tokio::spawn(async move {
        loop {
            let stream = TokioIo::new(listener.accept().await.unwrap().0);
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service.clone()));
        }
    });
    (url, asked)
}

fn source(urls: &[&str]) -> Source {
    let urls = urls.iter().map(|url| Source::url(url).unwrap());
    let credentials = Credentials::Basic("a".into(), "b".into());
    Source::new(SourceSettings { urls: urls.collect(), credentials: Some(credentials), ..Default::default() }).unwrap()
}

async fn named(source: &Source, id: SchemaId) -> Result<Option<Schema>, Failure> {
    source.named(id, &["orders-value".into()]).await
}

#[tokio::test]
async fn a_schema_of_another_subject_or_context_is_not_even_fetched() {
    let listed = |subject| json!([{"subject": subject, "version": 3}]);
    let (url, asked) = serving(vec![
        ("/contexts/.shop/schemas/ids/1/versions?deleted=true", 200, listed(":.shop:orders-value")),
        ("/contexts/.shop/schemas/ids/1?subject=%3A.shop%3Aorders-value", 200, json!({"schema": "\"int\""})),
        ("/contexts/.shop/schemas/ids/2/versions?deleted=true", 200, listed(":.shopping:orders-value")),
        ("/contexts/.shop/schemas/ids/3/versions?deleted=true", 200, listed("orders-internal-value")),
    ])
    .await;
    let source = source(&[&format!("{url}/contexts/.shop/")]);
    let found = named(&source, SchemaId::Number(1)).await.unwrap().unwrap();
    assert_eq!((found.subject.as_str(), found.version, found.id), ("orders-value", 3, 1));
    for id in [2, 3, 4, u32::MAX] {
        assert_eq!(named(&source, SchemaId::Number(id)).await.unwrap(), None);
    }
    assert_eq!(asked.lock().len(), 5);
    assert!(asked.lock().iter().all(|line| line.ends_with(" Basic YTpi")));
}

#[tokio::test]
async fn a_guid_is_looked_for_among_the_subjects_versions_and_protobuf_comes_in_both_forms() {
    let guid = |byte| Uuid::from_bytes([byte; 16]);
    let version =
        |id: u8, text| json!({"id": id, "guid": guid(id).to_string(), "schemaType": "PROTOBUF", "schema": text});
    let (url, _) = serving(vec![
        ("/subjects/orders-value/versions?deleted=true", 200, json!([1, 2])),
        ("/subjects/orders-value/versions/1?deleted=true", 200, version(7, "message A {}")),
        ("/subjects/orders-value/versions/1?deleted=true&format=serialized", 200, version(7, "IgMKAUE=")),
        ("/subjects/orders-value/versions/2?deleted=true", 200, version(8, "message B {}")),
        ("/subjects/orders-value/versions/2?deleted=true&format=serialized", 500, json!({})),
    ])
    .await;
    let source = source(&[&url]);
    let old = named(&source, SchemaId::Guid(guid(7))).await.unwrap().unwrap();
    assert_eq!((old.id, old.schema.as_str(), old.descriptor()), (7, "message A {}", Some("IgMKAUE=")));
    assert_eq!(named(&source, SchemaId::Guid(guid(8))).await.unwrap().unwrap().descriptor(), None);
    assert_eq!(named(&source, SchemaId::Guid(guid(9))).await.unwrap(), None);
}

#[tokio::test]
async fn only_a_registrys_own_no_is_final_and_another_address_stands_in() {
    let (url, _) = serving(vec![
        ("/schemas/ids/1/versions?deleted=true", 401, json!({"error_code": 401})),
        ("/schemas/ids/2/versions?deleted=true", 404, json!("no such page")),
        ("/schemas/ids/3/versions?deleted=true", 503, json!({})),
        ("/schemas/ids/4/versions?deleted=true", 200, json!("x".repeat(ANSWER_BYTES_MAX))),
    ])
    .await;
    let alone = source(&[&url]);
    for (id, refusal, said, is_down) in [
        (1, Refusal::QuorumUnavailable, "check the login", false),
        (2, Refusal::QuorumUnavailable, "check schema.registry.url", false),
        (3, Refusal::QuorumUnavailable, "503", true),
        (4, Refusal::InvalidRecord, "more than", false),
    ] {
        let (got, reason) = named(&alone, SchemaId::Number(id)).await.unwrap_err().into_parts();
        assert!(got == refusal && reason.contains(said) && alone.is_down() == is_down, "{id}: {got:?} {reason}");
    }
    let (other, _) = serving(Vec::new()).await;
    assert_eq!(named(&source(&[&url, &other]), SchemaId::Number(3)).await.unwrap(), None);
    assert!(alone.version("..", 1).await.is_err() && Source::url("http://a:b@registry").is_err());
}
