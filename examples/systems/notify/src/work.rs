//! The work in the background. Each channel and priority has its own queue and its own workers, so a
//! backlog in one queue delays no other.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use common::Error;
use common::jobs::{Job, Work};
use common::time::now;

use crate::app::App;
use crate::delivery::{Channel, DIGEST, Delivery, State};
use crate::digest;
use crate::plan::{self, Plan};
use crate::providers::{Failures, SendError};
use crate::tables::people::{self, RELEASES};
use crate::tables::{deliveries, digests, held, inbox, upkeep};

pub(crate) fn start(app: &Arc<App>) {
    for channel in Channel::ALL {
        for queue in channel.queues() {
            app.shutdown.spawn(run_queue(Arc::clone(app), channel, queue));
        }
    }
    app.shutdown.spawn(run_releases(Arc::clone(app)));
    app.shutdown.spawn(count_queued(Arc::clone(app)));
    app.shutdown.spawn(delete_old(Arc::clone(app)));
}

async fn run_queue(app: Arc<App>, channel: Channel, queue: &'static str) {
    app.jobs.run_with(queue, app.providers.work(channel), |id, job| deliver(&app, id, job)).await;
}

/// Makes one attempt of a delivery.
async fn deliver(app: &App, id: String, job: Job) -> Result<(), Error> {
    let store = &app.store;
    let mut failures = Failures::default();
    let (state, provider) = loop {
        let record = deliveries::find(store, &id).await?;
        // A callback may have confirmed an attempt whose answer was lost.
        let Some(mut record) = record.filter(|record| record.state <= State::Failed) else {
            return Ok(());
        };
        if record.delivery.kind == DIGEST && !digest::write(app, &mut record.delivery).await? {
            break (State::Stopped, None);
        }
        let (plan, delivery) = (plan::decide(app, &record).await?, record.delivery);
        match plan {
            Plan::End(state) => return give_up(app, job, delivery, state).await,
            Plan::Digest => return digest::join(app, job, delivery).await,
            Plan::Hold => return Ok(held::hold(store, job, delivery).await?),
            Plan::Inbox => {
                let added = app.added.get(&delivery.person);
                inbox::add(store, job, delivery).await?;
                added.inspect(|added| added.notify_waiters());
                return Ok(());
            }
            Plan::Send { to } => match app.providers.send(&delivery, &to, &mut failures).await {
                Ok(provider) => break (State::Sent, Some(provider)),
                Err(SendError::UnknownAddress) => {
                    return give_up(app, job, delivery, State::Unreachable).await;
                }
                // Decide again, because the person may have opted out during the wait.
                Err(SendError::Busy) => {}
                Err(error) => {
                    if job.is_last {
                        deliveries::fail(store, &id).await?;
                    }
                    return Err(error.into());
                }
            },
        }
    };
    Ok(deliveries::end(store, job, id, state, provider).await?)
}

/// Ends a delivery that cannot take its channel.
async fn give_up(app: &App, job: Job, delivery: Delivery, state: State) -> Result<(), Error> {
    // A digest also contains messages of other channels, which the person still wants.
    if delivery.kind == DIGEST && delivery.channel == Channel::Mail {
        return Ok(digests::move_to_app(&app.store, job, delivery).await?);
    }
    Ok(deliveries::end(&app.store, job, delivery.id, state, None).await?)
}

async fn run_releases(app: Arc<App>) {
    app.jobs.run_with(RELEASES, Work::default(), |person, job| release(&app, person, job)).await;
}

async fn release(app: &App, person: String, job: Job) -> Result<(), Error> {
    let quiet = people::find(&app.store, &person).await?.quiet;
    held::release(&app.store, job, person, quiet.and_then(|quiet| quiet.end(now()))).await?;
    app.jobs.wake();
    Ok(())
}

async fn count_queued(app: Arc<App>) {
    loop {
        // Without the database, no event is accepted anyway.
        if let Ok(queued) = upkeep::queued(&app.store).await {
            app.queued.store(queued, Relaxed);
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
}

async fn delete_old(app: Arc<App>) {
    loop {
        if let Err(error) = upkeep::delete_old(&app.store).await {
            tracing::warn!(%error, "cannot delete old deliveries");
        }
        tokio::time::sleep(Duration::from_secs(6 * 3600)).await;
    }
}
