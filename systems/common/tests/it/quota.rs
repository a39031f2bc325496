use common::db::Db;
use common::quota::{self, MIN_SIZE, Quota, QuotaError};
use futures_util::future::join_all;
use testing::Data;

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_charges_fill_an_accounts_quota_without_exceeding_the_limit() {
    let data = Data::new();
    let db = Db::open(&data.store("quota"), &[quota::SCHEMA]).await.unwrap();
    let quota = Quota::new(100_000);
    let charge = async |account, size| {
        let mut tx = db.begin().await?;
        quota.charge(&mut tx, account, size).await?;
        Ok::<_, QuotaError>(tx.commit().await?)
    };

    let results = join_all((0..20).map(|_| charge("eve", 10_000))).await;
    let exceeded = results.iter().filter(|it| matches!(it, Err(QuotaError::Exceeded { .. })));
    assert_eq!(exceeded.count(), 10);
    assert_eq!(quota.used(&db, "eve").await.unwrap(), 100_000);
    quota.check(&db, "eve", 0).await.unwrap_err();

    charge("ada", u64::MAX).await.unwrap_err();
    charge("ada", 0).await.unwrap();
    assert_eq!(quota.used(&db, "ada").await.unwrap(), MIN_SIZE);

    let mut tx = db.begin().await.unwrap();
    quota.release(&mut tx, "eve", 10_000).await.unwrap();
    tx.commit().await.unwrap();
    charge("eve", 10_001).await.unwrap_err();
    charge("eve", 10_000).await.unwrap();
}
