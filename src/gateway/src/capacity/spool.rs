//! The buffer of one body. Its newest bytes are in memory, and the earlier ones in a file. Both
//! count against budgets, and an eviction frees both at once.

use std::{
    io,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::spawn_blocking};
use tokio_util::sync::CancellationToken;

use super::{
    Capacity,
    budget::{Claim, Evict},
    buffer_file::BufferFile,
    ledger::Owner,
};

/// The most that one read returns.
const READ_BYTES_MAX: u64 = 64 << 10;

/// Memory that is charged for the parts of a response that wait between its spool and the socket.
const IN_TRANSIT_BYTES: u64 = 2 * READ_BYTES_MAX;

/// The spool was evicted, or its disk is full or has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoRoom;

/// What a spool holds.
#[derive(Debug, Clone, Copy)]
pub enum Purpose {
    /// A whole request body. It cannot do without the disk, so it may evict others.
    Request,
    /// The latest `window` bytes of a response. It uses only spare disk space.
    Response { window: u64 },
}

/// A buffer with one writer. Reads must not overlap with a write.
#[derive(Debug)]
pub struct Spool {
    capacity: Arc<Capacity>,
    purpose: Purpose,
    content: Mutex<Content>,
    memory: Claim,
    disk: Claim,
    evicted: CancellationToken,
}

#[derive(Debug, Default)]
struct Content {
    file: Option<Arc<BufferFile>>,
    /// Number of bytes that went to the file. `tail` follows them.
    flushed: u64,
    tail: Vec<u8>,
}

impl Drop for Content {
    fn drop(&mut self) {
        // Closing a large file takes long enough to delay the thread's other requests.
        if let Some(file) = self.file.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

impl Spool {
    pub fn new(capacity: &Arc<Capacity>, owner: Owner, purpose: Purpose) -> Arc<Self> {
        let spool = Arc::new_cyclic(|spool: &Weak<Self>| Self {
            capacity: Arc::clone(capacity),
            purpose,
            content: Mutex::default(),
            memory: capacity.memory.claim(owner.clone(), spool.clone()),
            disk: capacity.disk.claim(owner, spool.clone()),
            evicted: CancellationToken::new(),
        });
        spool.charge_memory(0);
        spool
    }

    /// Returns once the spool has lost its content.
    pub async fn until_evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// Adds all of `data`, or nothing.
    pub async fn append(&self, data: &[u8]) -> Result<(), NoRoom> {
        let needed = self.with_content(|content| content.tail.len())? + data.len();
        if needed > self.capacity.body_memory_max {
            return self.flush_with(data).await;
        }

        let size = needed.next_power_of_two().min(self.capacity.body_memory_max);
        if size > self.with_content(|content| content.tail.capacity())? {
            self.charge_memory(size as u64);
        }
        self.with_content(|content| {
            content.tail.reserve_exact(size - content.tail.len());
            content.tail.extend_from_slice(data);
        })
    }

    /// Reads some bytes at `offset`, which must be less than the number of bytes appended.
    pub async fn read(self: Arc<Self>, offset: u64) -> Result<Bytes, NoRoom> {
        let flushed = self.with_content(|content| content.flushed)?;
        if let Some(start) = offset.checked_sub(flushed) {
            return self.with_content(|content| {
                let end = content.tail.len().min((start + READ_BYTES_MAX) as usize);
                Bytes::copy_from_slice(&content.tail[start as usize..end])
            });
        }

        let file = self.file().await?;
        self.on_disk(move || file.read(offset, READ_BYTES_MAX.min(flushed - offset))).await
    }

    /// Charges for a tail of this size, which may evict this spool.
    fn charge_memory(&self, tail_bytes: u64) {
        self.memory.resize(match self.purpose {
            Purpose::Request => tail_bytes,
            Purpose::Response { .. } => tail_bytes + IN_TRANSIT_BYTES,
        });
    }

    /// Moves the tail to the file, followed by `data`.
    async fn flush_with(&self, data: &[u8]) -> Result<(), NoRoom> {
        let start = self.with_content(|content| content.flushed)?;
        let block = self.with_content(|content| [content.tail.as_slice(), data].concat())?;
        let end = start + block.len() as u64;
        let has_room = match self.purpose {
            Purpose::Request => self.disk.resize(end),
            Purpose::Response { window } => self.disk.grow_if_spare(end.min(window)),
        };
        if !has_room {
            return Err(NoRoom);
        }

        let file = self.file().await?;
        self.on_disk(move || file.write(start, &block)).await?;
        self.with_content(|content| {
            content.flushed = end;
            content.tail.clear();
        })
    }

    async fn file(&self) -> Result<Arc<BufferFile>, NoRoom> {
        if let Some(file) = self.with_content(|content| content.file.clone())? {
            return Ok(file);
        }

        let dir = self.capacity.buffer_dir.clone();
        let size_max = match self.purpose {
            Purpose::Request => u64::MAX,
            Purpose::Response { window } => window,
        };
        let file = self.on_disk(move || BufferFile::create(&dir, size_max)).await?;
        self.with_content(|content| Arc::clone(content.file.insert(Arc::new(file))))
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        operation: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, NoRoom> {
        let result = spawn_blocking(operation).await.map_err(|_| NoRoom)?;
        result.map_err(|error| {
            if self.capacity.disk.may_warn() {
                let dir = self.capacity.buffer_dir.display();
                tracing::warn!(%dir, %error, "failed to buffer a body on disk");
            }
            NoRoom
        })
    }

    fn with_content<T>(&self, access: impl FnOnce(&mut Content) -> T) -> Result<T, NoRoom> {
        let mut content = self.content.lock();
        if self.evicted.is_cancelled() { Err(NoRoom) } else { Ok(access(&mut content)) }
    }
}

impl Evict for Spool {
    fn evict(&self) {
        self.evicted.cancel();
        *self.content.lock() = Content::default();
        self.memory.release();
        self.disk.release();
    }
}
