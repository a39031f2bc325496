//! The work in the background. Each channel and priority has its own queue and its own workers, so a
//! backlog in one queue delays no other.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use common::jobs::{Attempt, JobError, QueueOptions, QueueStats};
use common::time::now;

use crate::app::App;
use crate::delivery::{Channel, DIGEST, Deliver, Delivery, State};
use crate::digest;
use crate::plan::{self, Plan};
use crate::providers::{Failures, SendError};
use crate::tables::people::{self, Release};
use crate::tables::{deliveries, digests, held, inbox, upkeep};

pub(crate) fn start(app: &Arc<App>) {
    for channel in Channel::ALL {
        for queue in channel.queues() {
            let options = QueueOptions { queue: Some(queue), ..app.providers.work(channel) };
            let shared = Arc::clone(app);
            app.jobs.spawn(options, move |Deliver(id), job| {
                let app = Arc::clone(&shared);
                async move { deliver(&app, id, job).await }
            });
        }
    }

    let shared = Arc::clone(app);
    app.jobs.spawn(QueueOptions::default(), move |Release(person), job| {
        let app = Arc::clone(&shared);
        async move { release(&app, person, job).await }
    });

    app.shutdown.spawn(count_queued(Arc::clone(app)));
    app.shutdown.spawn(delete_old(Arc::clone(app)));
}

/// Makes one attempt of a delivery.
async fn deliver(app: &App, id: String, job: Attempt) -> Result<(), JobError> {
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
            Plan::Digest => return Ok(digest::join(app, job, delivery).await?),
            Plan::Hold => return Ok(held::hold(store, job, delivery).await?),
            Plan::Inbox => {
                let person = delivery.person.clone();
                inbox::add(store, job, delivery).await?;
                app.added.send(person);
                return Ok(());
            }
            Plan::Send { to } => match app.providers.send(&delivery, &to, &mut failures).await {
                Ok(provider) => break (State::Sent, Some(provider)),
                Err(SendError::UnknownAddress) => {
                    return give_up(app, job, delivery, State::Unreachable).await;
                }
                // A call that began late in a shutdown would be canceled, and then repeated.
                Err(SendError::Busy) if app.shutdown.draining.is_cancelled() => {
                    return Err(JobError::postpone(Duration::ZERO));
                }
                // Decide again, because the person may have opted out during the wait.
                Err(SendError::Busy) => {}
                Err(error) => {
                    if job.is_last() {
                        deliveries::fail(store, &id).await?;
                    }
                    return Err(error.into());
                }
            },
        }
    };
    // If a full disk kept this from being stored, the message would be sent again.
    Ok(common::disk::with_reserve(deliveries::end(store, job, id, state, provider)).await?)
}

/// Ends a delivery that cannot take its channel.
async fn give_up(
    app: &App,
    job: Attempt,
    delivery: Delivery,
    state: State,
) -> Result<(), JobError> {
    // A digest also contains messages of other channels, which the person still wants.
    if delivery.kind == DIGEST && delivery.channel == Channel::Mail {
        return Ok(digests::move_to_app(&app.store, job, delivery).await?);
    }
    Ok(deliveries::end(&app.store, job, delivery.id, state, None).await?)
}

async fn release(app: &App, person: String, job: Attempt) -> Result<(), JobError> {
    let quiet = people::find(&app.store, &person).await?.quiet;
    held::release(&app.store, job, person, quiet.and_then(|quiet| quiet.end(now()))).await?;
    Ok(())
}

async fn count_queued(app: Arc<App>) {
    loop {
        // Without the database, no event is accepted anyway.
        if let Ok(queues) = app.jobs.stats().await {
            let queued: u64 = queues.iter().map(QueueStats::pending).sum();
            app.queued.store(queued.cast_signed(), Relaxed);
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
