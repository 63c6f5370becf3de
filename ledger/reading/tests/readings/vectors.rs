//! The vectors that the certificate's script must meet too. Their Avro and Protobuf were written by Python's libraries.

use serde::Deserialize;
use std::sync::LazyLock;
use waybill_reading::{Part, SchemaId, Schemas};
use waybill_types::content::Record;
use waybill_types::hex;

#[derive(Deserialize)]
pub struct File {
    pub schemas: Vec<serde_json::Value>,
    pub vectors: Vec<Vector>,
}

#[derive(Deserialize)]
pub struct Vector {
    case: String,
    part: String,
    pub hex: String,
    schema_header: Option<String>,
    #[serde(flatten)]
    expected: Expected,
    by_numbers: Option<Expected>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Expected {
    name: String,
    text: String,
}

pub static FILE: LazyLock<File> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../../../compat-tests/receipt/readings.json")).unwrap());

pub fn schemas() -> Schemas {
    let mut schemas = Schemas::default();
    FILE.schemas.iter().for_each(|schema| schemas.add(schema.to_string().as_bytes()).unwrap());
    schemas
}

/// The bytes of the vector with this name.
pub fn bytes_of(case: &str) -> Vec<u8> {
    hex::decode(&FILE.vectors.iter().find(|vector| vector.case == case).expect(case).hex).unwrap()
}

fn read(vector: &Vector, schemas: &Schemas) -> Expected {
    let bytes = hex::decode(&vector.hex).unwrap();
    let header =
        vector.schema_header.iter().map(|it| ("__value_schema_id".into(), Some(hex::decode(it).unwrap().into())));
    let record = Record { value: Some(bytes.clone().into()), headers: header.collect(), ..Record::default() };
    let part = match &*vector.part {
        "key" => Part::key(&bytes),
        "header" => Part::header(&bytes),
        _ => Part::value_of(&record).unwrap(),
    };
    let reading = part.read(schemas);
    Expected { name: reading.name, text: reading.text }
}

#[test]
fn every_vector_has_its_name_and_its_text() {
    let named = schemas();
    let numbered = schemas().with_protobuf_by_numbers();
    for vector in &FILE.vectors {
        assert_eq!(read(vector, &named), vector.expected, "{}", vector.case);
        assert_eq!(&read(vector, &numbered), vector.by_numbers.as_ref().unwrap_or(&vector.expected), "{}", vector.case);
    }
}

#[test]
fn a_record_needs_its_schema_and_the_references_of_that() {
    let bytes = bytes_of("Avro with a reference");
    assert_eq!(Part::value(&bytes).schema_id(), Some(SchemaId::Number(7)));
    assert_eq!(schemas().needed_for(SchemaId::Number(7)), Some(vec![1, 0]));
    assert_eq!(schemas().needed_for(SchemaId::Number(13)), None);
}

#[test]
fn a_reference_that_comes_later_makes_its_schema_readable() {
    let bytes = bytes_of("Avro with a reference");
    let mut schemas = Schemas::default();
    schemas.add(FILE.schemas[1].to_string().as_bytes()).unwrap();
    assert_eq!(Part::value(&bytes).read(&schemas).name, "not understood: schema 7 cannot be read");
    schemas.add(FILE.schemas[0].to_string().as_bytes()).unwrap();
    assert_eq!(Part::value(&bytes).read(&schemas).name, "Avro, schema 7");
}
