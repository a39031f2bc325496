//! Configuration and stored data survive serde, and invalid data is rejected.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use voussoir_quorum::{
    Actor, ActorId, ConsistencyLevel, Dot, DvvSet, Hlc, HlcTime, MemberState, Quorum,
    QuorumBuilder, QuorumRule, ReadMode, Stamp, VectorClock, View, WriteContext,
};

use crate::quorums::{grid, weighted};

fn same<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) -> String {
    let text = serde_json::to_string(value).expect("it serializes");
    assert_eq!(&serde_json::from_str::<T>(&text).expect(&text), value);

    // This format has no field names, so it cannot skip a field.
    let bytes = postcard::to_stdvec(value).expect("it serializes");
    assert_eq!(&postcard::from_bytes::<T>(&bytes).expect(&text), value);
    text
}

#[test]
fn configuration_is_read_back_with_durations_as_text() {
    assert!(same(&Hlc::builder()).contains("\"500ms\""));
    assert_eq!(same(&ConsistencyLevel::LocalQuorum), "\"LOCAL_QUORUM\"");
    assert_eq!(same(&ReadMode::RepairAsync), "\"repair_async\"");
    for quorum in [Quorum::majority(3), Ok(grid(2, 3)), weighted(&[2, 1, 1], 2, 3)] {
        let quorum = quorum.unwrap();
        let builder = Quorum::builder(quorum.replicas()).read_rule(quorum.read_rule().clone());
        same(&builder.write_rule(quorum.write_rule().clone()));
    }
    same(&Quorum::builder(3).read(1).write(1).reads_may_miss_writes());
}

#[test]
fn stored_data_is_read_back() {
    let actor = Actor::random();
    let mut set = DvvSet::new();
    set.put(&WriteContext::new(), &actor, "a".to_owned()).unwrap();
    set.put(&WriteContext::new(), &actor, "b".to_owned()).unwrap();
    same(&set);
    same(set.context());
    same(&(0..100).map(|actor| Dot::new(actor, 1)).collect::<VectorClock<u64>>());

    let stamp = Stamp::new(HlcTime::from_bits(7), *actor.id());
    assert!(same(&stamp).contains("\"0.7\""));

    let mut view = View::new();
    view.set("a".to_owned(), 1, MemberState::Joining);
    same(&view);
}

#[test]
fn invalid_data_is_rejected() {
    let quorum = |text: &str| serde_json::from_str::<QuorumBuilder>(text).unwrap().build().is_ok();
    let of = |read: u8| {
        format!(
            r#"{{"replicas":3,"read":{{"need":{read},"of":[0,1,2]}},"write":{{"need":2,"of":[0,1,2]}}}}"#
        )
    };

    assert!(quorum(&of(2)) && !quorum(&of(1)) && !quorum(&of(4)));
    for rule in [
        r#"{"need":1}"#,
        r#"{"need":1,"of":[64]}"#,
        r#"{"need":300,"of":[1]}"#,
        r#"{"need":9,"parts":[]}"#,
    ] {
        assert!(serde_json::from_str::<QuorumRule>(rule).is_err(), "{rule}");
    }

    let set = format!(
        r#"{{"context":"{}","siblings":[[{{"actor":"1","counter":1}},1]]}}"#,
        VectorClock::<u64>::new()
    );
    let error = serde_json::from_str::<DvvSet<u8>>(&set).unwrap_err();
    assert!(error.to_string().starts_with("invalid siblings"), "{error}");
}

/// JavaScript would round the id if it were a number.
#[test]
fn actor_ids_are_hexadecimal_strings() {
    assert_eq!(same(&ActorId::from_bits(u64::MAX)), r#""ffffffffffffffff""#);
    assert_eq!(same(&ActorId::from_bits(0)), r#""0""#);
}

#[test]
fn views_are_read_in_any_order_and_keep_the_latest_state() {
    let member = |node, incarnation| {
        format!(r#"{{"node":{node},"incarnation":{incarnation},"state":"up"}}"#)
    };
    let text = format!("[{}]", [member(2, 1), member(1, 3), member(2, 5), member(1, 2)].join(","));

    let mut expected = View::new();
    expected.set(1, 3, MemberState::Up);
    expected.set(2, 5, MemberState::Up);
    assert_eq!(serde_json::from_str::<View<u32>>(&text).unwrap(), expected);
}

/// Inserting the members one by one would take quadratic time.
#[test]
fn a_large_view_is_read_as_fast_in_descending_as_in_ascending_order() {
    let time = |nodes: &mut dyn Iterator<Item = u32>| {
        let members =
            nodes.map(|node| format!(r#"{{"node":{node},"incarnation":1,"state":"up"}}"#));
        let text = format!("[{}]", members.collect::<Vec<_>>().join(","));

        let start = Instant::now();
        assert_eq!(serde_json::from_str::<View<u32>>(&text).unwrap().members().len(), 200_000);
        start.elapsed()
    };

    let ascending = time(&mut (0..200_000));
    let descending = time(&mut (0..200_000).rev());
    assert!(descending < ascending * 10 + Duration::from_secs(3), "{ascending:?}, {descending:?}");
}

#[test]
fn a_rule_with_both_replicas_and_parts_is_rejected() {
    let rule = r#"{"need":1,"of":[0],"parts":[[1,{"need":1,"of":[1]}]]}"#;
    let error = serde_json::from_str::<QuorumRule>(rule).unwrap_err();
    assert!(error.to_string().contains("either `of` or `parts`"), "{error}");
}
