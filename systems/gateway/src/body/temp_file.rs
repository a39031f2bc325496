//! The temporary file in which a spool buffers a body. The file has no name, so it disappears when
//! its last handle is closed, even after a crash.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use common::disk;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::body::budget::{Account, Charge, Resource};

/// Limits the threads that do file I/O. Otherwise, a slow disk could tie up all of tokio's blocking
/// threads, which DNS lookups and logging need too.
static THREADS: Semaphore = Semaphore::const_new(16);

/// The time limit for creating, reading, or writing a file, including the wait for a thread.
const DISK_TIMEOUT: Duration = Duration::from_secs(20);

/// A temporary file whose size is charged to a client's account. Clones share the file.
#[derive(Clone, Debug)]
pub(super) struct TempFile(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The file, and the `Charge` that counts its length against the client's account. This is an
    /// `Option` only so that `drop` can move both out.
    open: Option<(File, Charge)>,
    directory: Arc<PathBuf>,
}

impl TempFile {
    pub(super) async fn create(account: &Account) -> io::Result<Self> {
        let directory = account.budget().directory.load_full();
        let length = account.empty_charge(Resource::Disk);

        on_thread(account, move || {
            let file = tempfile::tempfile_in(&*directory)?;
            length.account().budget().files.inc();
            Ok(Self(Arc::new(Shared { open: Some((file, length)), directory })))
        })
        .await
    }

    pub(super) async fn write(&self, offset: u64, data: Bytes) -> io::Result<()> {
        self.length().grow_to(offset + data.len() as u64).map_err(|_| ErrorKind::QuotaExceeded)?;

        let this = self.clone();
        on_thread(self.length().account(), move || {
            // The disk may be smaller than the configured limits. Reject the write once the client
            // holds more space than is still free, so that one client cannot fill the disk for
            // everyone else.
            let directory = &this.0.directory;
            let free = disk::free_bytes(directory)?.saturating_sub(disk::reserve_of(directory));
            if this.length().account().used(Resource::Disk) > free {
                return Err(ErrorKind::StorageFull.into());
            }

            write_at(this.file(), &data, offset)
        })
        .await
    }

    pub(super) async fn read(self, offset: u64, length: usize) -> io::Result<Bytes> {
        // Allocate the buffer here, and not on the blocking thread. Otherwise, the allocator would
        // keep a separate heap of these buffers for each blocking thread.
        let mut data = vec![0; length];
        let account = self.length().account().clone();
        on_thread(&account, move || read_at(self.file(), &mut data, offset).map(|()| data.into()))
            .await
    }

    fn file(&self) -> &File {
        &self.0.open.as_ref().expect("open until it is dropped").0
    }

    fn length(&self) -> &Charge {
        &self.0.open.as_ref().expect("open until it is dropped").1
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Close the file on a blocking thread. Closing makes the file system free its blocks, which
        // is slow for a large file.
        if let Ok(runtime) = Handle::try_current()
            && let Some((file, length)) = self.open.take()
        {
            runtime.spawn(async {
                let thread = wait_for_thread(length.account()).await;
                spawn_blocking(move || drop((file, length, thread)));
            });
        }
    }
}

/// Waits for the two permits that file I/O needs: first the client's own, and then a global one.
/// This order keeps a client with many operations from filling the global queue ahead of other
/// clients.
async fn wait_for_thread(account: &Account) -> impl Send + use<> {
    let share = account.disk_threads().acquire_owned().await;
    (share, THREADS.acquire().await)
}

async fn on_thread<T: Send + 'static>(
    account: &Account,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let done = timeout(DISK_TIMEOUT, async {
        let thread = wait_for_thread(account).await;
        spawn_blocking(move || {
            let _thread = thread;
            work()
        })
        .await?
    });

    done.await?
}

#[cfg(unix)]
fn write_at(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, data, offset)
}

#[cfg(unix)]
fn read_at(file: &File, data: &mut [u8], offset: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(file, data, offset)
}

#[cfg(windows)]
fn write_at(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    let written = std::os::windows::fs::FileExt::seek_write(file, data, offset)?;
    if written == data.len() { Ok(()) } else { Err(ErrorKind::WriteZero.into()) }
}

#[cfg(windows)]
fn read_at(file: &File, data: &mut [u8], offset: u64) -> io::Result<()> {
    let read = std::os::windows::fs::FileExt::seek_read(file, data, offset)?;
    if read == data.len() { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
}
