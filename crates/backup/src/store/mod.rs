//! Named objects with blocking calls: in a directory, in an S3 bucket, or in the simulator.

mod credentials;
mod directory;
mod http;
mod location;
mod objects;
mod transfer;

use std::collections::VecDeque;
use std::io::{Read, Write};

use anyhow::Result;
use bytes::Bytes;

pub use directory::check_mounted;
pub use location::Location;
pub use objects::{open, refuse_if_misconfigured};

/// A directory's device and inode.
pub type Inode = (u64, u64);

/// Objects in the order in which they were asked for, each with its name.
pub type Fetched<'a> = Box<dyn Iterator<Item = (String, Result<Option<Bytes>>)> + 'a>;

/// The objects under one location. An object appears whole or not at all. A call that fails may still have had its effect.
pub trait Store: Send + Sync {
    /// Where they are.
    fn location(&self) -> &Location;

    /// The objects under a directory, or all for an empty name. Names up to `after` may be left out.
    fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<Listed>>;

    /// The name of anything but an index, if there is one.
    fn first_name(&self) -> Result<Option<String>>;

    /// A whole object; `None` if there is none.
    fn get(&self, name: &str) -> Result<Option<Bytes>>;

    /// Several objects, which may be fetched ahead of their use.
    fn get_each<'a>(&'a self, names: Box<dyn Iterator<Item = String> + 'a>) -> Fetched<'a> {
        Box::new(names.map(|name| (name.clone(), self.get(&name))))
    }

    /// Begins to read an object that may be too large for memory; `None` if there is none.
    fn download(&self, name: &str) -> Result<Option<Box<dyn Read>>>;

    /// Creates an object, unless the name is taken. That may be by an earlier attempt of this very call.
    fn create(&self, name: &str, bytes: Bytes) -> Result<bool>;

    /// Writes objects. After an error, `objects` keeps those that remain to be written.
    fn put_all(&self, objects: &mut VecDeque<(String, Bytes)>) -> Result<()>;

    /// Begins to write an object, in about so much memory.
    fn upload(&self, name: &str, memory_bytes: usize) -> Box<dyn Upload>;

    /// Deletes objects. One that is gone already is no error.
    fn delete_all(&self, names: &[String]) -> Result<()>;

    /// The directory that the location leads to now, if it is one.
    fn inode(&self) -> Option<Inode> {
        None
    }

    /// Allows writes to this directory, and to no other that the location may lead to later.
    fn attach(&self, _: Option<Inode>) {}

    /// Fails if the location leads to another directory than that.
    fn check_attached(&self) -> Result<()> {
        Ok(())
    }

    /// Keeps other local users from reading a directory's objects, present and future.
    fn make_private(&self, _directory: &str) -> Result<()> {
        Ok(())
    }

    /// Removes the temporary files that a killed process left for objects that are unwanted.
    fn remove_unfinished(&self, _directory: &str, _is_unwanted: &dyn Fn(&str) -> bool) {}
}

/// An object that is being written. Dropping it discards what was written.
pub trait Upload: Write {
    /// Makes the object appear, and returns its size.
    fn finish(self: Box<Self>) -> Result<u64>;
}

/// An object in a listing.
pub struct Listed {
    /// Its name, with its directory.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// A request has failed, which says nothing about the object.
#[derive(Clone, Debug)]
pub struct Unavailable(pub String);

impl std::fmt::Display for Unavailable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unavailable {}
