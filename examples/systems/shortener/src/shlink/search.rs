//! The list of links, with its filters and orders.

use std::collections::BTreeSet;

use common::time::now;

use super::error::Answer;
use super::links::describe;
use super::parameters::Parameters;
use crate::app::Context;
use crate::check::{self, invalid};
use crate::tables::reports::{CLICKS, Filter};

/// The number of links on a page, if the client does not say.
const PAGE: i64 = 10;

pub(super) async fn list(context: Context, mut parameters: Parameters) -> Answer {
    let filter = filter(&context, &mut parameters)?;
    let order = order(parameters.take::<String>("orderBy")?.as_deref())?;
    let (page, reports) = (parameters.page(PAGE)?, &context.app.reports);
    let links = reports.links(&filter, &format!("{order} {}", page.limit())).await?;
    let total = reports.count("urls", &filter).await?;
    let links = links.iter().map(|(link, clicks)| describe(&context, link, *clicks));
    Ok(page.answer("shortUrls", links, total))
}

fn filter(context: &Context, parameters: &mut Parameters) -> Answer<Filter> {
    let mut filter = parameters.narrow(context, Filter::default(), "created_at")?;
    let position = context.app.store.pick("instr", "strpos");
    if let Some(term) = parameters.take::<String>("searchTerm")? {
        let contains = format!(
            "{position}(lower(name || ' ' || url || ' ' || title), lower(?)) > 0 \
             or id in (select link from tags where {position}(tag, lower(?)) > 0)"
        );
        filter = filter.and(&contains, term);
    }
    for (name, relation) in [("tags", "in"), ("excludeTags", "not in")] {
        let tags = parameters.take_all(&format!("{name}[]"));
        let tags: BTreeSet<_> = tags.iter().map(|tag| check::tag(tag)).collect::<Answer<_>>()?;
        let needed = match parameters.take::<String>(&format!("{name}Mode"))?.as_deref() {
            _ if tags.is_empty() => continue,
            None | Some("any") => 1,
            Some("all") => tags.len(),
            Some(mode) => {
                return Err(invalid(format!("Invalid mode `{mode}`: expected any or all.")));
            }
        };
        let has_tags = format!(
            "id {relation} (select link from tags where {position}(?, ' ' || tag || ' ') > 0 \
             group by link having count(*) >= {needed})"
        );
        filter = filter.and(&has_tags, format!(" {} ", Vec::from_iter(tags).join(" ")));
    }
    if parameters.take("excludePastValidUntil")? == Some(true) {
        filter = filter.and_sql(&format!("expires_at is null or expires_at > {}", now()));
    }
    if parameters.take("excludeMaxVisitsReached")? == Some(true) {
        filter = filter.and_sql(&format!("max_clicks is null or max_clicks > {CLICKS}"));
    }
    Ok(filter)
}

/// Translates an order such as `title-ASC` to SQL.
fn order(order: Option<&str>) -> Answer<String> {
    let order = order.unwrap_or("dateCreated-DESC");
    let error = || invalid(format!("Invalid orderBy `{order}`: expected one like title-ASC."));
    let Some((field, direction @ ("ASC" | "DESC"))) = order.split_once('-') else {
        return Err(error());
    };
    let column = match field {
        "dateCreated" => "created_at",
        "shortCode" => "name",
        "longUrl" => "url",
        "title" => "title",
        "visits" | "nonBotVisits" => "clicks",
        _ => return Err(error()),
    };
    Ok(format!("order by {column} {direction}, name"))
}
