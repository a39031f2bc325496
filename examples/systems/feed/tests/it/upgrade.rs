//! A database of the previous version keeps its data.

use common::{Db, Schema};
use testing::{Data, Program, answer};

use crate::support::{FEED, IMAGE, Site, id, ids};

const OLD_SCHEMA: Schema = Schema::new(
    "feed",
    &[include_str!("../../migrations/1.sql"), include_str!("../../migrations/2.sql")],
);

const OLD_ROWS: Schema = Schema::new(
    "rows of the test",
    &[r#"
    insert into people values (1, 'ada', 1, 2, 0, 1), (2, 'bob', 1, 0, 1, 0), (3, 'cy', 1, 0, 1, 0);
    insert into follows values (2, 1), (3, 1);
    insert into posts(id, author, created, content, delivery, likes) values (10, 1, 1,
        '{"media":[{"id":9,"name":"n","content_type":"image/png","description":""}]}', 'pulled', 2);
    insert into media(id, owner, name, content_type, size) values (9, 1, 'n', 'image/png', 999000);
    insert into reactions values (2, 10, 'likes', 1, 1), (3, 10, 'likes', 1, 1);
    insert into notifications values (9000000000000000000, 1, 'follow', 2, 0, 1);
    "#],
);

#[tokio::test]
async fn lists_quotas_and_the_order_of_ids_survive() {
    let data = Data::new().with_objects();
    drop(Db::open(&data.store("feed"), &[OLD_SCHEMA, OLD_ROWS]).await.unwrap());
    let site =
        Site::of(vec![Program::start(FEED, &data, &["--no-demo", "--quota", "1MB"])], data).await;
    let ada = site.user("ada").await;
    let bob = site.user("bob").await;

    assert_eq!(bob.feed().await, [10]);
    assert_eq!(ids(&bob.get("timelines/public?only_media=1").await), [10]);
    for list in ["accounts/1/followers?limit=1", "statuses/10/favourited_by?limit=1"] {
        assert_eq!(ids(&bob.all_pages(list).await.into()), [3, 2], "{list}");
    }
    assert_eq!(answer(ada.upload(IMAGE)).await.0, 422);

    let mention = bob.post("@ada").await;
    assert_eq!(id(&ada.get("notifications").await[0]["status"]), mention);
}
