//! The line between push and pull, and the figures that show its effect.

use super::database::{Tables, sql};
use crate::error::Result;

impl Tables {
    pub(crate) async fn pull_from(&self) -> Result<i64> {
        Ok(sqlx::query_scalar("select pull_from from settings").fetch_one(self.0.pool()).await?)
    }

    /// Moves the line for all nodes. Each older post keeps its own delivery, so no timeline changes.
    pub(crate) async fn set_pull_from(&self, followers: u32) -> Result<()> {
        self.0.execute(sql("update settings set pull_from = $1", &[followers.into()])).await?;
        Ok(())
    }

    /// Returns each number of followers that occurs, with the number of people who have it.
    pub(crate) async fn audiences(&self) -> Result<Vec<(i64, i64)>> {
        self.rows(sql("select followers, count(*) from people group by 1 order by 1", &[])).await
    }

    /// Returns the delivery of a post, the number of its author's followers, and how many timelines contain it.
    pub(crate) async fn reach(&self, post: i64) -> Result<Option<(String, i64, i64)>> {
        let select =
            "select delivery, followers, (select count(*) from follows cross join timelines
                          where followed = posts.author and person = follower and post = $1)
                      from posts join people on people.id = author where posts.id = $1";
        Ok(self.rows(sql(select, &[post])).await?.pop())
    }
}
