//! Tests that nobody can become a super user by setting a password.

use super::{MECHANISMS, log_in};
use crate::network::{USERS, network, secured};
use crate::requests::code;
use std::sync::Arc;
use waybill_auth::{Principal, derive};
use waybill_broker::access::{Gate, Permissions, Session};
use waybill_broker::audit::Door;
use waybill_broker::broker::Proof;
use waybill_broker::session::Context;
use waybill_kafka::api::direct::{AdminChange, apply};
use waybill_ledger::organisation::{Command, ScramMechanism, SetCredential, UserChange};
use waybill_test_wire::Client;

const HERE: [u8; 4] = [127, 0, 0, 1];
const ELSEWHERE: [u8; 4] = [192, 0, 2, 1];

#[test]
fn anonymous_gets_no_password_and_a_stored_one_is_only_good_for_deleting() {
    let set = |password| set_password(&["ANONYMOUS"], (Principal::Anonymous, HERE), "ANONYMOUS", password);
    assert!(set(Some("secret")).unwrap_err().contains("choose another name"));
    let stored = ScramMechanism::ALL.map(|mechanism| {
        let credential = derive(mechanism, "secret").unwrap();
        UserChange::Set(SetCredential { user: "ANONYMOUS".into(), mechanism, credential })
    });
    let written = network().brokers[0].ledgers.write_organisation(Command::AlterUsers(stored.into()));
    network().runtime.block_on(written).unwrap();
    for mechanism in MECHANISMS {
        let answer = log_in(&mut Client::connect(secured().sasl_plaintext), mechanism, "ANONYMOUS", "secret");
        assert_eq!(answer.error_code, code::SASL_AUTHENTICATION_FAILED, "{mechanism}");
    }
    assert_eq!(over_http("ANONYMOUS", "secret"), None);
    assert_eq!(set(None), Ok(()));
}

#[test]
fn a_super_users_first_password_is_set_by_a_super_user_or_the_nodes_machine() {
    let [alice, bob] = USERS.map(|(user, password)| over_http(user, password).expect("a user"));
    let set = |by, password| set_password(&["alice", "root"], by, "root", password);
    for by in [(bob.clone(), HERE), (bob, ELSEWHERE), (Principal::Anonymous, ELSEWHERE)] {
        assert!(set(by, Some("first")).unwrap_err().contains("only super users"));
    }
    for by in [(Principal::Anonymous, HERE), (alice.clone(), ELSEWHERE)] {
        assert_eq!(set(by, Some("first")), Ok(()));
        assert!(set((Principal::Anonymous, HERE), Some("second")).unwrap_err().contains("only super users"));
        assert_eq!(set((alice.clone(), ELSEWHERE), None), Ok(()));
    }
}

fn over_http(user: &str, password: &str) -> Option<Principal> {
    let login = network().brokers[0].log_in(Door::Registry, HERE.into(), Proof::Password(user, password));
    network().runtime.block_on(login).map(Principal::User)
}

/// Asks acme's node through a gate that has these super users.
fn set_password(
    super_users: &[&str],
    (principal, host): (Principal, [u8; 4]),
    user: &str,
    password: Option<&str>,
) -> Result<(), String> {
    let broker = &network().brokers[0];
    let super_users = super_users.iter().map(|name| format!("User:{name}")).collect();
    let permissions = Permissions { super_users, ..Permissions::default() };
    let gate = Gate::new(broker.naming.clone(), permissions, broker.detection.clone(), broker.audit.clone());
    let context = Context::outside(principal, (host, 1).into(), "");
    let session = Session::new(Arc::new(gate), context, Door::Command, "POST /v1/passwords");
    let change = AdminChange::SetPassword(user.into(), password.map(Into::into));
    network().runtime.block_on(apply(broker, &session, change)).map_err(|error| error.to_string())
}
