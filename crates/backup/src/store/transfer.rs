//! Objects too large for memory, as `Read` and `Write`.

use std::io::{self, Read, Write};

use anyhow::Result;
use bytes::{Buf, Bytes};
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use object_store::path::Path;
use object_store::{Error, GetResultPayload, MultipartUpload, ObjectStoreExt};
use tokio::task::JoinHandle;

use super::Store;

/// S3 allows 10,000 parts, and some stores want them equal, so a compressed snapshot may have 312 GiB.
const PART_BYTES: usize = 32 << 20;

/// An object that is being read.
pub struct Download {
    store: Store,
    source: Source,
}

enum Source {
    File(std::fs::File),
    Stream(BoxStream<'static, object_store::Result<Bytes>>, Bytes),
}

/// An object that is being written. It appears with [`Upload::finish`]; dropping it discards its parts.
pub struct Upload {
    store: Store,
    path: Path,
    part: Vec<u8>,
    multipart: Option<Box<dyn MultipartUpload>>,
    /// The previous part, which is sent while the next one fills.
    sending: Option<JoinHandle<object_store::Result<()>>>,
    bytes: u64,
}

impl Store {
    /// Begins to read an object; `None` if there is none.
    pub fn download(&self, name: &str) -> Result<Option<Download>> {
        let found = self.run(async {
            match self.objects.get(&self.path(name)).await {
                Err(Error::NotFound { .. }) => Ok(None),
                other => other.map(Some),
            }
        })?;
        let source = found.map(|found| match found.payload {
            GetResultPayload::File(file, _) => Source::File(file),
            GetResultPayload::Stream(stream) => Source::Stream(stream, Bytes::new()),
        });
        Ok(source.map(|source| Download { store: self.clone(), source }))
    }

    /// Begins to write an object.
    pub fn upload(&self, name: &str) -> Upload {
        let (store, path) = (self.clone(), self.path(name));
        Upload { store, path, part: Vec::new(), multipart: None, sending: None, bytes: 0 }
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (stream, chunk) = match &mut self.source {
            Source::File(file) => return file.read(buffer),
            Source::Stream(stream, chunk) => (stream, chunk),
        };
        while chunk.is_empty() {
            match self.store.run(stream.try_next()).map_err(io::Error::other)? {
                Some(next) => *chunk = next,
                None => return Ok(0),
            }
        }
        chunk.reader().read(buffer)
    }
}

impl Upload {
    fn send_part(&mut self) -> Result<()> {
        self.wait_for_part()?;
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            none => none.insert(self.store.run(self.store.objects.put_multipart(&self.path))?),
        };
        let _inside = self.store.runtime.enter();
        let sending = multipart.put_part(std::mem::take(&mut self.part).into());
        self.sending = Some(self.store.runtime.spawn(sending));
        Ok(())
    }

    fn wait_for_part(&mut self) -> Result<()> {
        self.sending.take().map_or(Ok(()), |task| self.store.run(async { task.await? }))
    }

    /// Completes the object and returns its size.
    pub fn finish(mut self) -> Result<u64> {
        if self.multipart.is_none() {
            let whole = std::mem::take(&mut self.part);
            self.store.run(self.store.objects.put(&self.path, whole.into()))?;
            return Ok(self.bytes);
        }
        if !self.part.is_empty() {
            self.send_part()?;
        }
        self.wait_for_part()?;
        if let Some(multipart) = &mut self.multipart {
            self.store.run(multipart.complete())?;
        }
        self.multipart = None;
        Ok(self.bytes)
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        self.bytes += count as u64;
        if self.part.len() == PART_BYTES {
            self.send_part().map_err(io::Error::other)?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(mut multipart) = self.multipart.take() {
            self.sending.iter().for_each(JoinHandle::abort);
            // If the store is down, the parts stay until a lifecycle rule or a sweep removes them.
            _ = self.store.run(multipart.abort());
        }
    }
}
