//! Whether the files in the AOF's directory are still the ones that this node wrote.
//!
//! A write to a deleted file succeeds, so only a look at the names can tell.

use super::Files;
use crate::data::fingerprint::{Fingerprint, open};
use os::fs::File;
use persistence::aof::Manifest;
use std::collections::BTreeMap;
use std::io::{self, Read};

/// What has happened to the AOF since the last check, the worst last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    Nothing,
    /// A file is gone.
    Deleted,
    /// A file has other contents, which may be meant for a restore. This is reported until the file is gone.
    Replaced,
}

/// What the files of one manifest were at the last check.
#[derive(Default)]
pub struct Inventory {
    /// `None` for a part that is known to be gone.
    parts: BTreeMap<Vec<u8>, Option<Fingerprint>>,
    lacks_manifest: bool,
}

impl Inventory {
    /// `growing` is the open file of the last part, and how much of it is written. An error says nothing about the files.
    pub fn check(
        &mut self,
        files: &Files,
        manifest: &Manifest,
        growing: Option<(&File, u64)>,
    ) -> io::Result<Change> {
        let mut found = Inventory::default();
        let mut change = match open(&files.manifest())? {
            Some(file) if !self.lacks_manifest && lists_same(&file, manifest)? => Change::Nothing,
            Some(_) => return Ok(Change::Replaced),
            None => {
                found.lacks_manifest = true;
                if self.lacks_manifest || manifest.is_empty() {
                    Change::Nothing
                } else {
                    Change::Deleted
                }
            }
        };
        for info in manifest.files() {
            let known = self.parts.get(&info.name);
            let Some(file) = open(&files.part(&info.name))? else {
                if known != Some(&None) {
                    change = Change::Deleted;
                }
                found.parts.insert(info.name.clone(), None);
                continue;
            };
            let latest = match (growing.filter(|_| manifest.incrs.last() == Some(info)), known) {
                (Some((own, len)), _) if len > 0 && begins_with_hole(own)? => None,
                (Some((own, len)), _) => Fingerprint::at(own, len)?,
                (None, Some(known)) => known.clone(),
                (None, None) => Fingerprint::at(&file, file.metadata()?.len())?,
            };
            // After a truncation the next write restores the length, so the earlier end is checked too.
            for expected in [&latest].into_iter().chain(known.filter(|it| **it != latest)) {
                if !expected.as_ref().map_or(Ok(false), |it| it.is_in(&file))? {
                    return Ok(Change::Replaced);
                }
            }
            found.parts.insert(info.name.clone(), latest);
        }
        *self = found;
        Ok(change)
    }
}

fn lists_same(mut file: &File, manifest: &Manifest) -> io::Result<bool> {
    let mut text = Vec::new();
    file.read_to_end(&mut text)?;
    Ok(Manifest::parse(&text).is_ok_and(|found| found.files().eq(manifest.files())))
}

fn begins_with_hole(file: &File) -> io::Result<bool> {
    let mut byte = [0];
    Ok(file.metadata()?.len() == 0 || file.read_exact_at(&mut byte, 0).map(|()| byte == [0])?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use os::fs;
    use std::io::Write;

    const MANIFEST: &str = "file a.base seq 1 type b\nfile a.incr seq 1 type i\n";

    /// The results of two checks after an event. The last part keeps growing.
    fn after(event: fn() -> io::Result<()>) -> [Change; 2] {
        let dir = tempfile::tempdir().unwrap();
        runtime::Instance::new(dir.path()).within(|| {
            let files = Files { dir: ".".into(), filename: b"a".to_vec() };
            fs::write("a.manifest", MANIFEST).and(fs::write("a.base", "base")).unwrap();
            let mut own =
                File::options().read(true).write(true).create(true).open("a.incr").unwrap();
            let (manifest, mut inventory, mut len) =
                (Manifest::parse(MANIFEST.as_bytes()).unwrap(), Inventory::default(), 0);
            let mut check = || {
                len += own.write(&[b'x'; 100]).unwrap() as u64;
                inventory.check(&files, &manifest, Some((&own, len))).unwrap()
            };
            assert_eq!(check(), Change::Nothing);
            event().unwrap();
            [check(), check()]
        })
    }

    #[test]
    fn a_deletion_is_reported_once() {
        let once = [Change::Deleted, Change::Nothing];
        assert_eq!(after(|| fs::remove_file("a.manifest")), once);
        assert_eq!(after(|| fs::remove_file("a.base")), once);
        assert_eq!(after(|| fs::remove_file("a.incr")), once);
    }

    #[test]
    fn other_contents_are_reported_while_they_stay() {
        let always = [Change::Replaced; 2];
        assert_eq!(after(|| fs::write("a.manifest", "file b seq 2 type b\n")), always);
        assert_eq!(after(|| fs::write("a.base", "else")), always);
        assert_eq!(after(|| fs::write("a.incr", "")), always);
        assert_eq!(after(|| fs::write("a.incr", [b'x'; 50])), always);
        assert_eq!(
            after(|| fs::write("copy", [b'x'; 100]).and(fs::rename("copy", "a.incr"))),
            always
        );
    }

    #[test]
    fn an_equal_copy_of_a_closed_file_is_no_change() {
        assert_eq!(
            after(|| fs::write("copy", "base").and(fs::rename("copy", "a.base"))),
            [Change::Nothing; 2]
        );
    }
}
