//! The steps of one attempt.

use std::path::Path;
use std::time::Duration;

use common::objects::ObjectError;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::fs::{self, File};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::sleep;

use super::cleanup::delete_dead_attempts;
use super::folder::Folder;
use crate::app::App;
use crate::ffmpeg::{self, Failure, Limits, ORIGINAL, Source};
use crate::media::Media;
use crate::tables::steps::{Attempt, Step};
use crate::tables::uploads;
use crate::tables::videos::{self, Video};

type Result<T, E = Failure> = std::result::Result<T, E>;

pub(super) struct Run<'a> {
    app: &'a App,
    attempt: Attempt,
    /// The progress of the running step.
    percent: watch::Sender<u8>,
}

impl<'a> Run<'a> {
    pub(super) async fn all_steps(app: &'a App, video: Video) -> Result<()> {
        let attempt = match video.attempt.clone().filter(|_| video.is_ready()) {
            Some(name) => Attempt { video: video.id.clone(), name },
            None => Attempt::begin(&app.store, video.id.clone()).await?,
        };
        let run = Self { app, attempt, percent: watch::Sender::new(0) };
        if !video.is_ready() {
            run.publish().await?;
        }
        run.step(Step::Announce, run.announce()).await
    }

    async fn publish(&self) -> Result<()> {
        let Self { app, attempt, .. } = self;
        let folder = self.step(Step::Fetch, self.fetch()).await?;
        let probe = ffmpeg::probe(folder.path(), app.options.memory_limit);
        let source = self.step(Step::Probe, probe).await?;
        let (media, size) = self.step(Step::Transcode, self.transcode(&folder, &source)).await?;
        self.step(Step::Store, self.store(folder.path())).await?;
        let publish = async { Ok(attempt.publish(&app.store, &media, size).await?) };
        self.step(Step::Publish, publish).await
    }

    /// Runs a step, and stores its progress each second. Stops it if the video is deleted.
    async fn step<T>(&self, step: Step, work: impl Future<Output = Result<T>>) -> Result<T> {
        let result = async {
            self.percent.send_replace(0);
            self.mark(step, "running").await?;
            let report = async {
                loop {
                    sleep(Duration::from_secs(1)).await;
                    let percent = *self.percent.borrow();
                    // A short outage of the database must not end hours of work.
                    let marked = self.attempt.mark(&self.app.store, step, "running", percent).await;
                    if matches!(marked, Ok(false)) {
                        return Err(replaced());
                    }
                }
            };
            let output = tokio::select! { result = work => result?, result = report => result? };
            self.mark(step, "done").await.map(|()| output)
        };
        result.await.map_err(|failure| match failure {
            // The owner sees the error of the last attempt, but must not see our paths and addresses.
            Failure::Service(error) => {
                tracing::warn!(%error, video = %self.attempt.video, ?step, "a step failed");
                format!("The server could not {}.", step.task()).into()
            }
            Failure::File(_) => failure,
        })
    }

    async fn mark(&self, step: Step, state: &'static str) -> Result<()> {
        let percent = if state == "done" { 100 } else { 0 };
        let is_current = self.attempt.mark(&self.app.store, step, state, percent).await?;
        is_current.then_some(()).ok_or_else(replaced)
    }

    fn advance(&self, done: usize, all: usize) {
        self.percent.send_replace((100 * done / all) as u8);
    }

    /// Joins the parts of the original in a new folder.
    async fn fetch(&self) -> Result<Folder> {
        // Files of earlier attempts must not fill the disk.
        // A copy of the database may delete nothing. Its sweep catches up after it has taken over the objects.
        if self.app.objects.is_owned() {
            delete_dead_attempts(self.app, &self.attempt.video).await?;
        }
        let folder = Folder::create(&self.app.options.service.data).await?;
        let mut original = File::create(folder.path().join(ORIGINAL)).await?;
        let parts = uploads::parts(&self.app.store, &self.attempt.video).await?;
        for (done, name) in parts.iter().enumerate() {
            self.advance(done, parts.len());
            match self.app.objects.get(name).await {
                // A backup of the database can be older than the objects.
                Err(ObjectError::NotFound(_)) => {
                    return Err(Failure::file("The original is lost. Upload it again."));
                }
                part => original.write_all(&part?).await?,
            }
        }
        original.flush().await?;
        Ok(folder)
    }

    /// Also returns the size of the versions. A tiny file can become huge, so ffmpeg ends at the owner's quota.
    async fn transcode(&self, folder: &Folder, source: &Source) -> Result<(Media, u64)> {
        let App { options, store, .. } = self.app;
        let used = videos::size_of_others(store, &self.attempt.video).await?;
        let free = options.quota.saturating_sub(used);
        let watch = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                size_within(folder, free).await?;
            }
        };
        let limits = Limits { time: options.time_limit, memory: options.memory_limit };
        let transcode = ffmpeg::transcode(folder.path(), source, limits, &self.percent);
        let media = tokio::select! { result = transcode => result, result = watch => result }?;
        Ok((media, size_within(folder, free).await?))
    }

    /// Stores the files that ffmpeg has written.
    async fn store(&self, folder: &Path) -> Result<()> {
        let (mut entries, mut names) = (fs::read_dir(folder).await?, Vec::new());
        while let Some(entry) = entries.next_entry().await? {
            names.extend(entry.file_name().into_string().ok().filter(|name| name != ORIGINAL));
        }
        let (all, mut done) = (names.len(), 0);
        let mut stored =
            stream::iter(names).map(|name| self.store_file(folder, name)).buffer_unordered(4);
        while stored.try_next().await?.is_some() {
            done += 1;
            self.advance(done, all);
        }
        Ok(())
    }

    async fn store_file(&self, folder: &Path, name: String) -> Result<u64> {
        let content =
            stream::try_unfold(File::open(folder.join(&name)).await?, async |mut file| {
                let mut piece = Vec::with_capacity(256 << 10);
                let is_end = file.read_buf(&mut piece).await? == 0;
                Ok((!is_end).then(|| (piece.into(), file)))
            });
        self.app.objects.put_stream(&format!("{}/{name}", self.attempt.files()), content).await
    }

    /// Tells the cache of this node and the feed.
    async fn announce(&self) -> Result<()> {
        let App { store, edge, feed, .. } = self.app;
        let video = videos::find(store, &self.attempt.video).await?.ok_or_else(replaced)?;
        let upload = uploads::find(store, &video.id, &video.owner).await?.ok_or_else(replaced)?;
        edge.preload(&video).await;
        if let Some(feed) = feed {
            feed.post(&video, &upload.origin).await?;
        }
        Ok(())
    }
}

async fn size_within(folder: &Folder, free: u64) -> Result<u64> {
    let size = folder.written().await?;
    if size > free {
        return Err(Failure::file(format!(
            "The versions of this video need more than the {free} bytes that are free in your quota."
        )));
    }
    Ok(size)
}

fn replaced() -> Failure {
    "the video is deleted, or another worker has taken it over".into()
}
