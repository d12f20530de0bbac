//! Objects too large for memory, as `Read` and `Write`.

use std::io::{self, Read, Write};
use std::sync::Arc;

use anyhow::Result;
use bytes::{Buf, Bytes};
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetRange, GetResultPayload, MultipartUpload, ObjectStore, ObjectStoreExt,
};
use tokio::task::JoinHandle;

use super::objects::Objects;
use super::{Store, Upload};

/// S3 allows 10,000 parts, and some stores want them equal, so a compressed snapshot may have 312 GiB.
const PART_BYTES: usize = 32 << 20;
/// S3's minimum.
const PART_BYTES_MIN: usize = 5 << 20;
/// Parts that are smaller to save memory are used only up to here.
const SMALL_PARTS_UNTIL: u64 = 5 << 30;

/// An object that is being read.
struct Download {
    store: Objects,
    body: Body,
    chunk: Bytes,
}

/// The bytes of an object. The client resumes a broken transfer only in its first 30 s; this does so for as long as each
/// request makes progress.
struct Body {
    objects: Arc<dyn ObjectStore>,
    path: Path,
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    received: u64,
    requested_from: u64,
}

impl Body {
    async fn next(&mut self) -> object_store::Result<Option<Bytes>> {
        loop {
            match self.chunks.try_next().await {
                Ok(chunk) => return Ok(chunk.inspect(|chunk| self.received += chunk.len() as u64)),
                Err(error) if self.received == self.requested_from => return Err(error),
                Err(_) => self.requested_from = self.received,
            }
            let rest = GetOptions {
                range: Some(GetRange::Offset(self.received)),
                ..GetOptions::default()
            };
            self.chunks = self.objects.get_opts(&self.path, rest).await?.into_stream();
        }
    }
}

/// A whole object; `None` if there is none.
pub async fn get(objects: Arc<dyn ObjectStore>, path: Path) -> object_store::Result<Option<Bytes>> {
    let found = match objects.get(&path).await {
        Err(Error::NotFound { .. }) => return Ok(None),
        found => found?,
    };
    let GetResultPayload::Stream(chunks) = found.payload else {
        return found.bytes().await.map(Some);
    };
    let (mut body, mut whole) =
        (Body { objects, path, chunks, received: 0, requested_from: 0 }, Vec::new());
    while let Some(chunk) = body.next().await? {
        whole.extend_from_slice(&chunk);
    }
    Ok(Some(whole.into()))
}

/// An object that is being written in parts.
struct Parts {
    store: Objects,
    name: String,
    part: Vec<u8>,
    part_bytes: usize,
    multipart: Option<Box<dyn MultipartUpload>>,
    /// The previous part, which is sent while the next one fills.
    sending: Option<JoinHandle<object_store::Result<()>>>,
    bytes: u64,
}

pub fn download(store: &Objects, name: &str) -> Result<Option<Box<dyn Read>>> {
    let found = store.run(async {
        match store.objects.get(&store.path(name)).await {
            Err(Error::NotFound { .. }) => Ok(None),
            other => other.map(Some),
        }
    })?;
    Ok(found.map(|found| match found.payload {
        GetResultPayload::File(file, _) => Box::new(file) as Box<dyn Read>,
        GetResultPayload::Stream(chunks) => {
            let (objects, path) = (Arc::clone(&store.objects), store.path(name));
            let body = Body { objects, path, chunks, received: 0, requested_from: 0 };
            Box::new(Download { store: store.clone(), body, chunk: Bytes::new() })
        }
    }))
}

pub fn upload(store: &Objects, name: &str, memory_bytes: usize) -> Box<dyn Upload> {
    Box::new(Parts {
        store: store.clone(),
        name: name.into(),
        part: Vec::new(),
        part_bytes: (memory_bytes / 2).clamp(PART_BYTES_MIN, PART_BYTES),
        multipart: None,
        sending: None,
        bytes: 0,
    })
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.store.run(self.body.next()).map_err(io::Error::other)? {
                Some(next) => self.chunk = next,
                None => return Ok(0),
            }
        }
        (&mut self.chunk).reader().read(buffer)
    }
}

impl Parts {
    fn send_part(&mut self) -> Result<()> {
        self.store.check_attached()?;
        self.wait_for_part()?;
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            none => none.insert(
                self.store.run(self.store.uploads().put_multipart(&self.store.path(&self.name)))?,
            ),
        };
        let _inside = self.store.runtime.enter();
        let sending = multipart.put_part(std::mem::take(&mut self.part).into());
        self.sending = Some(self.store.runtime.spawn(sending));
        Ok(())
    }

    fn send_rest(&mut self) -> Result<()> {
        if self.multipart.is_none() {
            let whole = std::mem::take(&mut self.part);
            self.store.run(self.store.uploads().put(&self.store.path(&self.name), whole.into()))?;
            return Ok(());
        }
        if !self.part.is_empty() {
            self.send_part()?;
        }
        self.wait_for_part()?;
        if let Some(multipart) = &mut self.multipart {
            self.store.run(multipart.complete())?;
        }
        self.multipart = None;
        Ok(())
    }

    fn wait_for_part(&mut self) -> Result<()> {
        self.sending.take().map_or(Ok(()), |task| self.store.run(async { task.await? }))
    }
}

impl Upload for Parts {
    fn finish(mut self: Box<Self>) -> Result<u64> {
        self.store.check_attached()?;
        let sent = self.send_rest();
        self.store.end_write(&self.name, sent.is_ok())?;
        sent.map(|()| self.bytes)
    }
}

impl Write for Parts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let full = if self.bytes < SMALL_PARTS_UNTIL { self.part_bytes } else { PART_BYTES };
        self.part.reserve_exact(full - self.part.len());
        let count = bytes.len().min(full - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        self.bytes += count as u64;
        if self.part.len() == full {
            self.send_part().map_err(io::Error::other)?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        if let Some(mut multipart) = self.multipart.take() {
            self.sending.iter().for_each(JoinHandle::abort);
            // If the store is down, the parts stay until a lifecycle rule or a sweep removes them.
            _ = self.store.run(multipart.abort());
            _ = self.store.end_write(&self.name, false);
        }
    }
}
