use testing::{Data, FakeClock};

use crate::{OPTIONS, PROGRAM, command, people_search, searches, suggest};

#[tokio::test]
async fn a_wrong_clock_deletes_at_most_a_tenth_per_day_and_favors_no_phrase() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let data = Data::new();
    // The clock of PostgreSQL stays right.
    let by_store =
        |sqlite, postgres| if data.store("").starts_with("sqlite") { sqlite } else { postgres };
    let mut node = clock.start(PROGRAM, &data, &OPTIONS);
    people_search(&node, 0..45, "quokka").await;

    clock.set("+40d");
    for _ in 0..3 {
        node.kill();
        node.restart();
    }
    assert_eq!(searches(&data).await, by_store(41, 45));
    clock.set("+42d");
    assert_eq!(command(&node, "/rebuild", "").await, 200);
    assert_eq!(searches(&data).await, by_store(37, 45));
    people_search(&node, 0..5, "system of tomorrow").await;

    clock.set("+0");
    assert_eq!(command(&node, "/rebuild", "").await, 200);
    assert_eq!(suggest(&node, "system").await[0], "system design");
    assert_eq!(suggest(&node, "quokka").await, ["quokka"]);

    // The wrong time does not delay the next deletion.
    clock.set("+31d");
    assert_eq!(command(&node, "/rebuild", "").await, 200);
    assert_eq!(searches(&data).await, by_store(38, 50));
}
