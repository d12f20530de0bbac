//! The [`Store`] for a directory or an S3 bucket.

use std::cell::Cell;
use std::collections::VecDeque;
use std::os::unix::fs::DirBuilderExt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::directory::Directory;
use super::transfer::{self, get};
use super::{Fetched, Inode, Listed, Location, Store, Unavailable, Upload, credentials, http};
use crate::refusal;

/// Requests that one call has under way at a time.
const PARALLEL: usize = 8;
/// After an object of this size, fewer are fetched ahead, to bound the memory.
const LARGE_BYTES: usize = 512 << 10;
/// S3 error codes that a person has to act on.
const SETUP_ERRORS: [&str; 5] = [
    "NoSuchBucket",
    "AccessDenied",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
    "AuthorizationHeaderMalformed",
];

/// A handle to the objects under one location. Clones share their connections.
#[derive(Clone)]
pub(super) struct Objects {
    location: Location,
    pub objects: Arc<dyn ObjectStore>,
    /// The client for uploads, once the first [`Store::create`] has shown whether the store takes checksums.
    uploads: Arc<OnceLock<Arc<dyn ObjectStore>>>,
    prefix: Path,
    pub runtime: Handle,
    directory: Option<Arc<Directory>>,
    /// The runtime's thread ends with the last clone.
    _running: Arc<oneshot::Sender<()>>,
}

/// Prepares the client, without a request. With `creates`, a missing directory is made, for its owner only.
pub fn open(location: &Location, creates: bool) -> Result<Arc<dyn Store>> {
    let (objects, prefix): (Arc<dyn ObjectStore>, _) = match location {
        Location::Directory(path) => {
            if creates {
                let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
                made.with_context(|| format!("cannot create {location}"))?;
            }
            std::fs::read_dir(path).with_context(|| format!("cannot open {location}"))?;
            let files = LocalFileSystem::new_with_prefix(path)?;
            (Arc::new(files.with_fsync(true)), Path::default())
        }
        Location::S3 { bucket, prefix } => {
            (Arc::new(s3(bucket, true)?.build().map_err(flatten)?), Path::parse(prefix)?)
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (running, ended) = oneshot::channel::<()>();
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name("backup-store".into()).spawn(move || {
        _ = runtime.block_on(ended);
    })?;
    let location = location.clone();
    let directory = match &location {
        Location::Directory(root) => Some(Arc::new(Directory::new(root))),
        Location::S3 { .. } => None,
    };
    let store = Objects {
        location,
        objects,
        uploads: Arc::default(),
        prefix,
        runtime: handle,
        directory,
        _running: Arc::new(running),
    };
    store.attach(store.inode());
    Ok(Arc::new(store))
}

impl Objects {
    pub fn path(&self, name: &str) -> Path {
        let parts = name.split('/').filter(|part| !part.is_empty());
        self.prefix.parts().chain(parts.map(Into::into)).collect()
    }

    pub fn uploads(&self) -> &dyn ObjectStore {
        self.uploads.get().unwrap_or(&self.objects)
    }

    pub fn run<T>(&self, work: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        self.runtime.block_on(work).map_err(flatten)
    }

    /// Must follow every attempt to write an object; see [`Directory::end_write`].
    pub fn end_write(&self, name: &str, is_made: bool) -> Result<()> {
        self.directory.iter().try_for_each(|it| it.end_write(name, is_made))
    }
}

impl Store for Objects {
    fn location(&self) -> &Location {
        &self.location
    }

    fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<Listed>> {
        let path = self.path(directory);
        let found: Vec<_> = self.run(async {
            let listing = match after {
                Some(name) => self.objects.list_with_offset(Some(&path), &self.path(name)),
                None => self.objects.list(Some(&path)),
            };
            listing.try_collect().await
        })?;
        let listed = found.iter().map(|object| {
            let name = object.location.as_ref().strip_prefix(self.prefix.as_ref());
            Listed { name: name.unwrap_or("").trim_start_matches('/').into(), bytes: object.size }
        });
        Ok(listed.collect())
    }

    fn first_name(&self) -> Result<Option<String>> {
        let first = self.run(async {
            let top = self.objects.list_with_delimiter(Some(&self.prefix)).await?;
            let files = top.objects.into_iter().map(|object| object.location);
            Ok(files.chain(top.common_prefixes).collect::<Vec<_>>())
        })?;
        let names = first.iter().filter(|path| **path != self.prefix).filter_map(Path::filename);
        // A new file system has the first, and a first commit that was interrupted leaves the second.
        Ok(names.filter(|name| !["lost+found", "index"].contains(name)).map(String::from).next())
    }

    fn get(&self, name: &str) -> Result<Option<Bytes>> {
        self.run(get(Arc::clone(&self.objects), self.path(name)))
    }

    fn get_each<'a>(&'a self, mut names: Box<dyn Iterator<Item = String> + 'a>) -> Fetched<'a> {
        let (mut ahead, mut depth) = (VecDeque::new(), 2_usize);
        Box::new(std::iter::from_fn(move || {
            for name in names.by_ref().take(depth.saturating_sub(ahead.len())) {
                let task = self.runtime.spawn(get(Arc::clone(&self.objects), self.path(&name)));
                ahead.push_back((name, task));
            }
            let (name, task) = ahead.pop_front()?;
            let object = self.run(async { task.await? });
            let is_large = matches!(&object, Ok(Some(bytes)) if bytes.len() > LARGE_BYTES);
            depth = if is_large { 2 } else { PARALLEL.min(depth + 1) };
            Some((name, object))
        }))
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        self.check_attached()?;
        let path = self.path(name);
        let create = |objects: &Arc<dyn ObjectStore>| {
            self.run(async {
                match objects.put_opts(&path, bytes.clone().into(), PutMode::Create.into()).await {
                    Err(Error::AlreadyExists { .. }) => Ok(false),
                    other => {
                        other.map(|_| _ = self.uploads.set(Arc::clone(objects))).map(|()| true)
                    }
                }
            })
        };
        let mut created = create(self.uploads.get().unwrap_or(&self.objects));
        if let (Err(error), None, Location::S3 { bucket, .. }) =
            (&created, self.uploads.get(), &self.location)
            && ["400 Bad Request", "501 Not Implemented"]
                .iter()
                .any(|it| error.to_string().contains(it))
        {
            created = create(&(Arc::new(s3(bucket, false)?.build().map_err(flatten)?) as _));
        }
        self.end_write(name, matches!(created, Ok(true)))?;
        created.map_err(|error| match missing_feature(&error.to_string()) {
    Some(feature) => refusal(format!("{} does not support {feature}, which keep two followers from damaging the archive: {error}", self.location)),
    None => error,
})
    }

    fn put_all(&self, objects: &mut VecDeque<(String, Bytes)>) -> Result<()> {
        self.check_attached()?;
        let has_failed = Cell::new(false);
        let wanted = objects.clone().into_iter().take_while(|_| !has_failed.get());
        let puts = wanted.map(|(name, bytes)| async move {
            let put = self.uploads().put(&self.path(&name), bytes.into()).await;
            self.end_write(&name, put.is_ok())?;
            put.map(drop).map_err(flatten)
        });
        self.runtime.block_on(async {
            let mut done = stream::iter(puts).buffered(PARALLEL);
            while let Some(put) = done.next().await {
                if put.is_err() {
                    has_failed.set(true);
                    // A file write cannot be cancelled, so those under way must reach `end_write`.
                    while self.directory.is_some() && done.next().await.is_some() {}
                    return put;
                }
                objects.pop_front();
            }
            Ok(())
        })
    }

    fn delete_all(&self, names: &[String]) -> Result<()> {
        self.check_attached()?;
        let deletes = names.iter().map(|name| async move {
            match self.objects.delete(&self.path(name)).await {
                Err(Error::NotFound { .. }) => Ok(()),
                other => other,
            }
        });
        self.run(stream::iter(deletes).buffer_unordered(PARALLEL).try_collect())
    }

    fn download(&self, name: &str) -> Result<Option<Box<dyn std::io::Read>>> {
        transfer::download(self, name)
    }

    fn upload(&self, name: &str, memory_bytes: usize) -> Box<dyn Upload> {
        transfer::upload(self, name, memory_bytes)
    }

    fn inode(&self) -> Option<Inode> {
        self.directory.as_ref()?.inode()
    }

    fn attach(&self, inode: Option<Inode>) {
        self.directory.iter().zip(inode).for_each(|(it, inode)| it.attach(inode));
    }

    fn check_attached(&self) -> Result<()> {
        self.directory.iter().try_for_each(|it| it.check_attached())
    }

    fn make_private(&self, directory: &str) -> Result<()> {
        self.directory.iter().try_for_each(|it| it.make_private(directory))
    }

    fn remove_unfinished(&self, directory: &str, is_unwanted: &dyn Fn(&str) -> bool) {
        self.directory.iter().for_each(|it| it.remove_unfinished(directory, is_unwanted));
    }
}

/// What the store lacks, going by the error of a conditional write.
fn missing_feature(error: &str) -> Option<&'static str> {
    use rustix::io::Errno;
    let is = |errno: Errno| error.contains(&format!("(os error {})", errno.raw_os_error()));
    // The client calls a failed link(2) a rename.
    if error.contains("Unable to rename")
        && [Errno::PERM, Errno::NOTSUP, Errno::NOSYS].into_iter().any(is)
    {
        return Some("hard links");
    }
    let signs = ["501 Not Implemented", "NotImplemented", "If-None-Match"];
    signs.iter().any(|sign| error.contains(sign)).then_some("conditional writes (If-None-Match)")
}

fn s3(bucket: &str, with_checksums: bool) -> Result<AmazonS3Builder> {
    let retry = RetryConfig {
        max_retries: 6,
        retry_timeout: Duration::from_secs(30),
        ..Default::default()
    };
    let mut builder = AmazonS3Builder::from_env();
    if let Some(container) = credentials::Container::from_settings(&builder)? {
        builder = builder.with_credentials(Arc::new(container));
    }
    // A bucket with Object Lock refuses uploads without a checksum.
    let is_unwanted = std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION")
        .is_ok_and(|value| value.eq_ignore_ascii_case("when_required"));
    if with_checksums
        && !is_unwanted
        && builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_none()
    {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    // Whoever names an http:// endpoint has chosen it.
    let is_http = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint]
        .iter()
        .find_map(|key| builder.get_config_value(key))
        .is_some_and(|url| url.starts_with("http://"));
    Ok(builder
        .with_bucket_name(bucket)
        .with_allow_http(is_http)
        .with_retry(retry)
        .with_disable_bulk_delete(true)
        .with_http_connector(http::Connector))
}

/// One line for an error whose causes mostly repeat its text.
fn flatten(error: Error) -> anyhow::Error {
    let mut text = error.to_string();
    for cause in anyhow!(error).chain().map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    Unavailable(text.replace(char::is_control, " ")).into()
}

/// Turns the error of a first request into a refusal if it shows a wrong bucket, login or directory.
pub fn refuse_if_misconfigured(location: &Location, error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    let is_setup = match location {
        Location::Directory(_) => {
            ["Permission denied", "Read-only"].iter().any(|s| text.contains(s))
        }
        Location::S3 { .. } => SETUP_ERRORS.iter().any(|code| text.contains(code)),
    };
    if is_setup { refusal(text) } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_link_is_blamed_on_hard_links() {
        use rustix::io::Errno;
        let cause = |errno| {
            missing_feature(&format!("Unable to rename file: {}", std::io::Error::from(errno)))
        };
        assert_eq!(
            [Errno::PERM, Errno::NOTSUP, Errno::NOSPC].map(cause),
            [Some("hard links"), Some("hard links"), None]
        );
    }
}
