use super::*;
use serde_json::{Value, json};

fn file(value: Value) -> Declaration {
    serde_json::from_value(value).unwrap()
}

fn suppliers(names: &[&str]) -> Declaration {
    let supplier = json!({
        "budget": { "bytes": "1GB" },
        "topic": [{ "name": "orders-{partner}", "settings": { "retention": { "ms": 5 } } }],
        "grant": [{ "topics": "orders-{partner}", "access": "read" }],
        "feed": [{ "topic": "{partner}.invoices", "every": "1d" }],
    });
    let partners: Vec<_> = names.iter().map(|name| json!({ "name": name, "kind": "supplier" })).collect();
    file(json!({ "template": { "supplier": supplier }, "partner": partners }))
}

/// The node has all that this file says, and globex is in the network.
fn having(declaration: Declaration) -> Current {
    let in_network = ["globex".to_owned()].into();
    let readable = ["globex.invoices".to_owned()].into();
    Current { declaration, in_network, readable, now_ms: 1_000_000_000_000, ..Current::default() }
}

fn steps(wanted: &Declaration, current: &Current, prunes: bool) -> (Vec<String>, Plan) {
    let plan = Plan::new(&Wanted::of(wanted).unwrap(), current, prunes).unwrap();
    (plan.stages.iter().flatten().map(Step::to_string).collect(), plan)
}

#[test]
fn a_partner_gets_its_template_as_far_as_it_has_joined() {
    let (steps, plan) = steps(&suppliers(&["globex", "initech"]), &having(Declaration::default()), false);
    let expected = [
        "create topic orders-globex",
        "create topic orders-initech",
        "set the budget of globex to 1.0 GB",
        "grant: globex may read orders-globex",
        "feed globex.invoices expects something every 1d",
    ];
    assert_eq!(steps, expected);
    assert_eq!((plan.invite[0].as_str(), plan.invite.len(), plan.waiting.len()), ("initech", 1, 1));
}

#[test]
fn a_second_run_changes_nothing_and_makes_no_second_code() {
    let both = suppliers(&["globex", "initech"]);
    let current = Current { invited: ["initech".to_owned()].into(), ..having(both.clone()) };
    assert_eq!(steps(&both, &current, true).1.count(), 0);
    let removed = Current { removed: ["initech".to_owned()].into(), ..having(both.clone()) };
    assert_eq!(steps(&both, &removed, true).1.count(), 0);
}

#[test]
fn only_pruning_takes_anything_away_and_never_a_topic() {
    let nobody = suppliers(&[]);
    let current = having(suppliers(&["globex"]));
    let (kept, plan) = steps(&nobody, &current, false);
    assert_eq!((kept.len(), plan.unpruned), (0, 3));
    let expected =
        ["reset the budget of globex", "feed globex.invoices expects nothing", "revoke: globex may read orders-globex"];
    assert_eq!(steps(&nobody, &current, true).0, expected);
}

#[test]
fn a_denial_comes_before_its_grant_and_goes_after_it() {
    let grants =
        json!([{ "topics": "lab-*", "access": "read" }, { "topics": "lab-x", "access": "read", "deny": true }]);
    let with = file(json!({ "partner": [{ "name": "globex", "grant": grants }] }));
    let added = steps(&with, &having(Declaration::default()), false).0;
    assert_eq!(added, ["deny: globex must not read lab-x", "grant: globex may read lab-*"]);
    let removed = steps(&Declaration::default(), &having(with), true).0;
    assert_eq!(removed, ["revoke: globex may read lab-*", "lift the denial: globex must not read lab-x"]);
}

/// A file in which these partners may read these topics. The partner `*` stands for every organisation.
fn reading(all: &[(&str, &[&str])]) -> Declaration {
    let grants = |topics: &[&str]| Vec::from_iter(topics.iter().map(|it| json!({ "topics": it, "access": "read" })));
    let (everyone, named): (Vec<_>, Vec<_>) = all.iter().copied().partition(|(name, _)| *name == "*");
    let partners = named.into_iter().map(|(name, topics)| json!({ "name": name, "grant": grants(topics) }));
    let for_all = everyone.into_iter().flat_map(|(_, topics)| grants(topics));
    file(json!({ "grant": Vec::from_iter(for_all), "partner": Vec::from_iter(partners) }))
}

/// The groups of steps that prune the node from one file to another.
fn groups(before: Declaration, after: &Declaration) -> Vec<Vec<String>> {
    let in_network = ["globex", "initech", "umbrella"].map(str::to_owned).into();
    let (_, plan) = steps(after, &Current { in_network, ..having(before) }, true);
    let groups = plan.stages.iter().flat_map(|stage| Plan::groups(stage));
    groups.map(|group| group.iter().map(Step::to_string).collect()).collect()
}

#[test]
fn a_partners_grants_change_together_with_the_additions_first_and_mere_revocations_go_ahead() {
    let before = reading(&[("globex", &["a*", "c*"]), ("initech", &["b*"]), ("umbrella", &["d"])]);
    let after = reading(&[("globex", &["a", "c"]), ("initech", &["b"])]);
    let of_globex = [
        "grant: globex may read a",
        "grant: globex may read c",
        "revoke: globex may read a*",
        "revoke: globex may read c*",
    ];
    let of_initech = ["grant: initech may read b", "revoke: initech may read b*"];
    assert_eq!(groups(before, &after), [&["revoke: umbrella may read d"][..], &of_globex, &of_initech]);
}

#[test]
fn a_grant_for_everybody_and_the_partners_own_replace_each_other_without_a_gap() {
    let for_all = reading(&[("*", &["prices"])]);
    let for_one = reading(&[("globex", &["prices"])]);
    let narrowed = [["grant: globex may read prices"], ["revoke: every partner may read prices"]];
    assert_eq!(groups(for_all.clone(), &for_one), narrowed);
    let widened = [["grant: every partner may read prices"], ["revoke: globex may read prices"]];
    assert_eq!(groups(for_one, &for_all), widened);
}

#[test]
fn the_digest_changes_with_any_removal_and_with_the_organisation() {
    let digest = |topics, organisation| {
        let (_, plan) = steps(&suppliers(&[]), &having(reading(&[("globex", topics)])), true);
        plan.digest(organisation)
    };
    let shown = digest(&["a"], "acme");
    assert_eq!(digest(&["a"], "acme"), shown);
    assert!(![digest(&["a", "b"], "acme"), digest(&["b"], "acme"), digest(&["a"], "hooli")].contains(&shown));
}

#[test]
fn a_denial_waits_for_its_partner_and_none_is_invited_who_could_read_meanwhile() {
    let newcomer = json!({ "name": "initech", "grant": [{ "topics": "lab-x", "access": "read", "deny": true }] });
    let beside = |topics: &str| {
        let wanted = file(json!({ "grant": [{ "topics": topics, "access": "read" }], "partner": [newcomer] }));
        let (steps, plan) = steps(&wanted, &having(Declaration::default()), false);
        assert!(steps.len() == 1 && steps[0].starts_with("grant: "), "{steps:?}");
        (plan.invite.len(), plan.refused.len())
    };
    assert_eq!(beside("prices"), (1, 0));
    assert_eq!(beside("lab-*"), (0, 1));
}

#[test]
fn a_prefix_must_not_cover_what_is_meant_for_another_partner() {
    let with = |prefix: &str| {
        let template = json!({ "grant": [{ "topics": prefix, "access": "read" }] });
        let partners = ["globex", "globex-eu"].map(|name| json!({ "name": name, "kind": "supplier" }));
        Wanted::of(&file(json!({ "template": { "supplier": template }, "partner": partners }))).map(drop)
    };
    for prefix in ["{partner}*", "{partner}-*", "to-{partner}*"] {
        assert!(with(prefix).unwrap_err().to_string().contains("which is meant for globex-eu"), "{prefix}");
    }
    assert_eq!(["{partner}_*", "prices-*", "to-{partner}"].map(with), [Ok(()), Ok(()), Ok(())]);
}

#[test]
fn an_end_in_the_past_is_refused_without_pruning() {
    let until = |until: Value| {
        let grant = json!({ "topics": "orders", "access": "read", "until": until });
        file(json!({ "partner": [{ "name": "globex", "grant": [grant] }] }))
    };
    let ended = until(json!("2000-01-01"));
    let current = having(until(json!("2100-01-01")));
    let (kept, plan) = steps(&ended, &current, false);
    assert_eq!((kept.len(), plan.refused.len()), (0, 1));
    assert!(steps(&ended, &current, true).0[0].starts_with("revoke: globex may read orders"));
    assert_eq!(steps(&ended, &having(ended.clone()), false).1.refused.len(), 0);
}

#[test]
fn mistakes_say_where_they_are() {
    for (value, words) in [
        (json!({ "partner": [{ "name": "Globex" }] }), "partner Globex: "),
        (json!({ "partner": [{}] }), "partner number 1: it has no name"),
        (json!({ "partner": [{ "name": "a", "kind": "b" }] }), "no [template.b]"),
        (json!({ "partner": [{ "name": "a" }, { "name": "a" }] }), "twice"),
        (json!({ "template": { "t": { "topic": [{ "name": "{name}" }] } } }), "template t: \"{name}\": only {partner}"),
        (json!({ "topic": [{ "name": "x", "settings": { "retention.msec": 1 } }] }), "unknown topic setting"),
        (json!({ "topic": [{ "name": "x" }, { "name": "x", "partitions": 2 }] }), "twice, with differences"),
        (json!({ "grant": [{ "topics": "x", "access": "read", "until": "soon" }] }), "not a time"),
        (json!({ "feed": [{ "topic": "x", "by": "09:00" }] }), "feed x: give either"),
        (json!({ "acl": [{ "user": "u", "resource": "topic", "name": "x", "operations": ["Reed"] }] }), "not one of"),
        (json!({ "quota": [{ "user": "u" }] }), "a quota needs"),
        (json!({ "partner": [{ "name": "a", "ask": [{ "topic": "b.x", "label": "X" }] }] }), "begins with `a.`"),
        (json!({ "partner": [{ "name": "a", "ask": [{ "topic": "a.x*", "label": "X" }] }] }), "name one topic"),
        (json!({ "partner": [{ "name": "a", "ask": [{ "topic": "a.x", "label": " " }] }] }), "needs a label"),
        (json!({ "budget": { "bytes": 1 } }), "below a line [[partner]]"),
    ] {
        let error = Wanted::of(&file(value)).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn a_grant_that_would_miss_our_topic_by_its_full_name_is_refused() {
    let current = Current { organisation: "acme".into(), ..having(file(json!({ "topic": [{ "name": "orders" }] }))) };
    let check = |topics: &str, new_topic: &str| {
        let wanted = json!({ "topic": [{ "name": new_topic }], "grant": [{ "topics": topics, "access": "read" }] });
        Wanted::of(&file(wanted)).unwrap().check_own_names(&current).map_err(|error| error.to_string())
    };
    assert!(check("acme.orders", "stock").unwrap_err().ends_with("write orders for acme.orders"));
    assert!(check("acme.st*", "stock").unwrap_err().ends_with("write st* for acme.st*"));
    assert_eq!(check("acme.orders", "acme.orders"), Ok(()));
    assert_eq!(check("acme.later", "stock"), Ok(()));
}

#[test]
fn a_setting_without_effect_is_named_when_it_is_set() {
    let settings = json!({ "segment.ms": 600_000, "retention.ms": 5, "min.insync.replicas": 3 });
    let wanted = file(json!({ "topic": [{ "name": "orders", "settings": settings }] }));
    let noted = steps(&wanted, &having(Declaration::default()), false).1.without_effect;
    assert!(matches!(&noted[..], [only] if only.starts_with("segment.ms has no effect on topic orders")), "{noted:?}");
    assert!(steps(&wanted, &having(wanted.clone()), false).1.without_effect.is_empty());
}

#[test]
fn a_file_takes_the_units_that_options_take() {
    let wanted = |retention: Value, days: Value| {
        let topic = json!({ "name": "orders", "settings": { "retention.ms": retention } });
        let feed = json!({ "topic": "orders", "by": "17:00", "zone": "UTC", "days": days });
        Wanted::of(&file(json!({ "topic": [topic], "feed": [feed] }))).unwrap()
    };
    let plain = wanted(json!(86_400_000), json!(["sun", "mon", "tue"]));
    assert_eq!(wanted(json!("1d"), json!("Sun-Tue")), plain);
    assert_eq!(wanted(json!("24h"), json!(["sun", "Mon-Tue"])), plain);
}
