//! Tests files on a topic with a contract.

use super::*;
use std::time::Duration;
use waybill_broker::topics::install::install;
use waybill_connector::{Permissions, Refusal};
use waybill_node::contracts::quarantine::decide;
use waybill_node::delivery::permissions::OwnLedgers;
use waybill_types::conditions::Ruling;

/// Holds files above 1 MiB, denies those of 2 bytes, and fails every record whose key is not one byte long, as a
/// chunk's is not.
const BY_SIZE: &str = r#"(module
  (import "waybill" "number" (func $number (param i32) (result i64)))
  (import "waybill" "bytes" (func $read (param i32 i32 i32) (result i32)))
  (import "waybill" "deny" (func $deny (param i32 i32)))
  (import "waybill" "hold" (func $hold (param i32 i32 i64)))
  (memory (export "memory") 1)
  (data (i32.const 0) "size" "name")
  (func (export "on_produce")
    (if (i64.eq (call $number (i32.const 4)) (i64.const 2)) (then (call $deny (i32.const 0) (i32.const 4))))
    (if (i64.gt_u (call $number (i32.const 4)) (i64.const 1048576))
      (then (call $hold (i32.const 0) (i32.const 4) (i64.const 3600000)))))
  (func (export "check")
    (if (i32.ne (call $read (i32.const 6) (i32.const 16) (i32.const 0)) (i32.const 1))
      (then (call $deny (i32.const 4) (i32.const 4))))))"#;

fn bind(topic: &str, module: &str) -> Result<(), String> {
    let module = wat::parse_str(module).unwrap();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    let installed = run(install(&brokers()[0].topics, topic.into(), module.into(), &[topic.into()], deadline));
    installed.map(drop).map_err(|failure| failure.into_parts().1)
}

#[test]
fn no_chunk_is_served_until_its_manifest_is_accepted_and_released() {
    let [at_acme, at_globex] = topic("files-judged", &[]);
    let [acme, globex] = brokers().map(|it| &it.ledgers);
    let transforming = r#"(module (memory (export "memory") 1) (func (export "transform")))"#;
    assert!(bind("files-judged", transforming).unwrap_err().contains("`transform`"));
    bind("files-judged", BY_SIZE).unwrap();
    for (name, size, reason) in [("a", 2, "size"), ("long", 1, "name")] {
        let denied = run(put_with(&at_acme, name, content(size), Commit::default())).err();
        assert!(matches!(&denied, Some(FileError::Denied(why)) if why.ends_with(reason)), "{denied:?}");
    }
    let [released, rejected] = ["b", "c"].map(|name| put(&at_acme, name, MIB + 1));
    let open = run(at_acme.begin(named("d"))).unwrap();
    let pull = |offset| OwnLedgers::new(acme.consensus.clone()).authorise(&globex.org, at_acme.ledger(), offset).err();
    assert!((0..=open.id).all(|offset| pull(offset).is_some()));
    assert!(names(&at_acme).is_empty());

    let partition = acme.partition(acme.system().topic(at_acme.ledger().topic).unwrap(), 0).unwrap();
    for (file, ruling) in [(&released, Ruling::Release), (&rejected, Ruling::Reject)] {
        let offset = file.entry.base_offset;
        assert_eq!(run(decide(acme, &partition, offset..=offset, ruling, None, "")).unwrap()[0].1, Ok(()));
    }
    await_check(&released);
    eventually("the rejected file is dropped", || reader(&at_acme).uploads().get(rejected.id()).is_none());
    assert!((rejected.id()..open.id).all(|offset| pull(offset) == Some(Refusal::Gone)));
    assert_eq!(names(&at_globex), ["b"]);
    assert!(read(&at_globex, "b", 0..u64::MAX) == Ok(content(MIB + 1)));
}
