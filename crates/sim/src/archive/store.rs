//! An object store in memory, which can be down, slow or full, or lose its replies.

use anyhow::{Result, ensure};
use backup::{Listed, Location, Store, Upload};
use bytes::Bytes;
use os::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stdx::Prng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Down,
    /// A request and its reply each take up to two seconds.
    Slow,
    Full,
    /// It has room only for indexes.
    NearlyFull,
    /// It applies each write, and reports an error for half of them.
    LosesReplies,
}

type Objects = BTreeMap<String, Bytes>;

struct State {
    objects: Objects,
    fault: Option<Fault>,
    prng: Prng,
    /// An object that was overwritten with other contents.
    changed: Option<String>,
}

#[derive(Clone)]
pub struct Bucket {
    state: Arc<Mutex<State>>,
    location: Location,
    /// The checker's requests take no time, and never fail.
    is_observed: bool,
}

impl Bucket {
    pub fn new(seed: u64) -> Bucket {
        let state =
            State { objects: Objects::new(), fault: None, prng: Prng::new(seed), changed: None };
        let location = Location::S3 { bucket: "backups".into(), prefix: String::new() };
        Bucket { state: Arc::new(Mutex::new(state)), location, is_observed: false }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn observer(&self) -> Arc<dyn Store> {
        Arc::new(Bucket { is_observed: true, ..self.clone() })
    }

    pub fn has_fault(&self) -> bool {
        self.state().fault.is_some()
    }

    pub fn set_fault(&self, fault: Option<Fault>) {
        self.state().fault = fault;
    }

    pub fn changed(&self) -> Option<String> {
        self.state().changed.clone()
    }

    fn travel(&self) {
        let most_ms = if self.state().fault == Some(Fault::Slow) { 2000 } else { 10 };
        let ms = self.state().prng.between(1, most_ms);
        os::thread::sleep(Duration::from_millis(ms));
    }

    /// `written` is the object that the request stores, if any.
    fn request<T>(&self, written: Option<&str>, apply: impl FnOnce(&mut State) -> T) -> Result<T> {
        if self.is_observed {
            return Ok(apply(&mut self.state()));
        }
        self.travel();
        let fault = self.state().fault;
        let is_refused = match fault {
            Some(Fault::Full) => written.is_some(),
            Some(Fault::NearlyFull) => written.is_some_and(|name| !name.starts_with("index/")),
            fault => fault == Some(Fault::Down),
        };
        ensure!(!is_refused, "{}: {fault:?}", self.location);
        let result = apply(&mut self.state());
        self.travel();
        let may_lose = fault == Some(Fault::LosesReplies) && written.is_some();
        ensure!(!may_lose || self.state().prng.chance(50), "{}: no reply", self.location);
        Ok(result)
    }

    fn put(&self, name: &str, bytes: &Bytes) -> Result<()> {
        self.request(Some(name), |state| {
            if state.objects.insert(name.into(), bytes.clone()).is_some_and(|old| old != bytes) {
                state.changed = Some(name.into());
            }
        })
    }
}

impl Store for Bucket {
    fn location(&self) -> &Location {
        &self.location
    }

    fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<Listed>> {
        let is_listed = |name: &str| name.starts_with(directory) && Some(name) > after;
        self.request(None, |state| {
            let found = state.objects.iter().filter(|(name, _)| is_listed(name));
            found.map(|(name, it)| Listed { name: name.clone(), bytes: it.len() as u64 }).collect()
        })
    }

    fn first_name(&self) -> Result<Option<String>> {
        self.request(None, |it| it.objects.keys().find(|name| !name.starts_with("index/")).cloned())
    }

    fn get(&self, name: &str) -> Result<Option<Bytes>> {
        self.request(None, |state| state.objects.get(name).cloned())
    }

    fn download(&self, name: &str) -> Result<Option<Box<dyn Read>>> {
        Ok(self.get(name)?.map(|bytes| Box::new(io::Cursor::new(bytes)) as _))
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        self.request(Some(name), |State { objects, .. }| {
            !objects.contains_key(name) && objects.insert(name.into(), bytes).is_none()
        })
    }

    fn put_all(&self, objects: &mut VecDeque<(String, Bytes)>) -> Result<()> {
        while let Some((name, bytes)) = objects.front() {
            self.put(name, bytes)?;
            objects.pop_front();
        }
        Ok(())
    }

    fn upload(&self, name: &str, _: usize) -> Box<dyn Upload> {
        Box::new(Unfinished { bucket: self.clone(), name: name.into(), bytes: Vec::new() })
    }

    fn delete_all(&self, names: &[String]) -> Result<()> {
        self.request(None, |state| names.iter().for_each(|name| _ = state.objects.remove(name)))
    }
}

struct Unfinished {
    bucket: Bucket,
    name: String,
    bytes: Vec<u8>,
}

impl Write for Unfinished {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for Unfinished {
    fn finish(self: Box<Self>) -> Result<u64> {
        let bytes = Bytes::from(self.bytes);
        self.bucket.put(&self.name, &bytes).map(|()| bytes.len() as u64)
    }
}
