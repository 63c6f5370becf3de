//! Tests how contracts are installed, and how topics are bound to them.

use super::system::{apply, create, state};
use crate::state_machine::{MODULE_BYTES_PER_ORGANISATION_MAX, SystemState, parse_binding};
use waybill_sandbox::{MODULE_BYTES_MAX, hash};
use waybill_types::Outcome::{Recorded, Rejected};
use waybill_types::Rejection::{AlreadyRecorded, Invalid, TooLarge};
use waybill_types::conditions::{Binding, InstallContract, Runtime};
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::{Codec, LedgerId, Outcome, Rules};

fn install(state: &mut SystemState, node: u32, name: &str, module: &[u8]) -> Outcome {
    apply(
        state,
        node,
        SystemChange::InstallContract(InstallContract { name: name.into(), module: module.to_vec().into() }),
    )
    .0
}

fn binding() -> Binding {
    Binding { name: "rules".into(), module: hash(b"module"), runtime: Runtime::Wasmi2 }
}

#[test]
fn a_topic_is_bound_to_its_owners_module_from_its_first_block() {
    let mut state = state();
    assert_eq!(install(&mut state, 1, "rules", b"module"), Rejected(Invalid), "by the first rules");
    state.follow(Rules::NEWEST);
    let root = state.root();
    assert_eq!([1, 6].map(|node| install(&mut state, node, "rules", b"module")), [Recorded, Rejected(AlreadyRecorded)]);
    assert_ne!(state.root(), root);
    let settings = vec![("waybill.contract".into(), binding().to_string())];
    let topic = SystemChange::CreateTopic(CreateTopic {
        settings,
        beginnings: state.beginnings(&super::org("owner"), None, &[]),
        ..create()
    });
    assert_eq!([0, 1].map(|node| apply(&mut state, node, topic.clone()).0), [Rejected(Invalid), Recorded]);
    let first = state.first_body(LedgerId::new(create().id, 0)).unwrap().config.unwrap();
    assert_eq!(first.conditions.contract, Some(binding()));

    let mut encoded = state.to_bytes().to_vec();
    let mut restored = SystemState::from_bytes(&encoded.clone().into()).unwrap();
    assert_eq!((restored.root(), restored.modules()), (state.root(), state.modules()));
    let place = encoded.windows(6).position(|bytes| bytes == b"module").unwrap();
    encoded[place] ^= 1;
    assert!(SystemState::from_bytes(&encoded.into()).is_err());
}

#[test]
fn modules_are_limited_for_each_organisation() {
    let mut state = state();
    let module = vec![0; MODULE_BYTES_MAX + 1];
    state.follow(Rules::NEWEST);
    assert_eq!(install(&mut state, 1, "large", &module), Rejected(Invalid));
    assert_eq!(install(&mut state, 1, "a@b", b""), Rejected(Invalid));
    for number in 0..MODULE_BYTES_PER_ORGANISATION_MAX / MODULE_BYTES_MAX {
        assert_eq!(install(&mut state, 1, &number.to_string(), &module[1..]), Recorded);
    }
    assert_eq!([1, 2].map(|node| install(&mut state, node, "more", b"")), [Rejected(TooLarge), Recorded]);
}

#[test]
fn a_binding_has_a_name_and_a_whole_hash() {
    let text = binding().to_string();
    assert_eq!(parse_binding(&text, Runtime::Wasmi2), Some(binding()));
    let shortened = (0..text.len()).flat_map(|end| [text[..end].to_owned(), format!("{}é", &text[..end])]);
    for wrong in shortened.chain([format!("{text}0"), text.replace("rules", "")]) {
        assert_eq!(parse_binding(&wrong, Runtime::Wasmi2), None, "{wrong}");
    }
}
