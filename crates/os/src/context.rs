//! What a thread passes on to the threads that it starts, so that several servers can share a process.

use std::any::Any;
use std::borrow::Cow;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The state that the threads of one server share.
pub trait Context: Any + Send + Sync {
    /// Where relative paths begin. An empty path is the working directory of the process.
    fn dir(&self) -> PathBuf;
}

thread_local! {
    static CURRENT: RefCell<Option<Arc<dyn Context>>> = const { RefCell::new(None) };
}

/// The context of the calling thread.
pub fn current() -> Option<Arc<dyn Context>> {
    if_simulated!(crate::sim::task::with_context(|context| context.clone()));
    // A crash report may ask while the thread is exiting.
    CURRENT.try_with(|context| context.try_borrow().ok()?.clone()).ok().flatten()
}

/// Changes the context of the calling thread, and returns the previous one.
pub fn replace(new: Option<Arc<dyn Context>>) -> Option<Arc<dyn Context>> {
    if_simulated!(crate::sim::task::with_context(|context| std::mem::replace(context, new)));
    CURRENT.replace(new)
}

/// The path as the kernel has to see it. Every call of this crate that takes a path applies this.
pub fn locate(path: &Path) -> Cow<'_, Path> {
    let is_relative = path.is_relative() && !path.as_os_str().is_empty();
    match current().filter(|_| is_relative) {
        Some(context) => context.dir().join(path).into(),
        None => path.into(),
    }
}
