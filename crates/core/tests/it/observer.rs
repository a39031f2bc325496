//! Tests of observers that have several listeners, or listeners that panic.

use std::sync::{Arc, mpsc};

use voussoir_core::internal::Observer;

#[test]
fn all_listeners_get_each_event_in_order_even_if_one_panics() {
    let (first, heard) = mpsc::channel();
    let last = first.clone();
    let mut observer = Observer::<dyn Fn(&str) + Send + Sync>::new();
    observer.add(Arc::new(move |event| first.send(format!("first {event}")).unwrap()));
    observer.add(Arc::new(|_| panic!("planned")));
    observer.add(Arc::new(move |event| last.send(format!("last {event}")).unwrap()));

    for event in ["opened", "closed"].map(String::from) {
        assert_eq!(observer.notify(|listener| listener(&event)), 1);
    }

    let heard: Vec<_> = heard.try_iter().collect();
    assert_eq!(heard, ["first opened", "last opened", "first closed", "last closed"]);
}
