//! Imitates an organisation's own schema registry.

use crate::http::read_until;
use crate::requests::{config, creatable, create, eventually, produce};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpListener;
use waybill_protocol::batch::build::Builder;
use waybill_test_wire::Client;

/// The topic whose values have the registry's only schema.
pub const TOPIC: &str = "with-schema";

/// Returns the value of `--schema-registry` that makes it acme's.
pub fn serve(schema: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let option = format!("acme=http://{}", listener.local_addr().expect("an address"));
    let versions = json!([{"subject": format!("{TOPIC}-value"), "version": 1}]);
    let schema = json!({"schema": schema});
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let asks_versions = read_until(&mut stream, "\r\n\r\n").contains("/ids/1/versions");
            let body = Value::to_string(if asks_versions { &versions } else { &schema });
            // The node asks again if it has given up.
            let _ =
                write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    option
}

/// Creates [`TOPIC`], with a record that makes the schema travel.
pub fn share(acme: &mut Client) {
    assert_eq!(create(acme, creatable(TOPIC).with_configs(vec![config("waybill.schemas", "acme")])).error_code, 0);
    let batch = Builder::new(0).record(0, None, Some(b"\0\0\0\0\x01")).build();
    eventually("the schema is shared", || produce(acme, TOPIC, batch.clone()).error_code == 0);
}
