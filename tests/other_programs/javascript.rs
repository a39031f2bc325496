//! Checks which serialized values survive JavaScript's `JSON.parse` and `JSON.stringify`.

use std::process::Command;

use serde::Serialize;
use serde::de::DeserializeOwned;
use voussoir::hashring::Ring;
use voussoir::idgen::{Layout, Nanos};
use voussoir::quorum::{ActorId, Dot, HlcTime, Stamp, VectorClock};

use crate::process::{require, run};

fn survives<T: Serialize + DeserializeOwned + PartialEq>(value: &T) -> bool {
    let script = "JSON.stringify(JSON.parse(fs.readFileSync(0)))";
    let lines =
        run(Command::new("node").args(["-p", script]), &serde_json::to_string(value).unwrap());
    serde_json::from_str::<T>(&lines[0]).unwrap() == *value
}

#[test]
fn javascript_rounds_large_plain_integers_but_not_our_id_and_time_types() {
    let Some(()) = require(&["node", "--version"]) else { return };
    let large = (1_u64 << 62) + 1;
    let actor = ActorId::from_bits(large);
    let ring = Ring::builder().node("a").build().unwrap();

    assert!(survives(&(
        Layout::TWITTER.max_id_at(Nanos::MAX),
        Layout::new(40, 5, 8).unwrap().max_id_at(Nanos::MAX).to_u64(),
        Nanos::from_nanos(large),
        Ring::default().diff(&ring).unwrap(),
        Stamp::new(HlcTime::from_bits(large), actor),
        VectorClock::from_iter([Dot::new(actor, 1)]),
    )));
    assert!(!survives(&Layout::TWITTER.max_id_at(Nanos::MAX).to_u64()), "an id as a number");
    assert!(!survives(&VectorClock::from_iter([Dot::new(large, 1)])), "the page warns of this");
}
