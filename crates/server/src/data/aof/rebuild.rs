//! An AOF whose manifest is missing or cut short. A process that died before its first manifest leaves that, and so does a restore
//! that forgot the manifest.

use super::Files;
use persistence::aof::{FileInfo, Manifest};

/// Adds the parts that a manifest without an incremental file omits. Fails unless they fit together in only one way.
pub fn complete(files: &Files, mut manifest: Manifest) -> Result<Manifest, String> {
    if !manifest.incrs.is_empty() {
        return Ok(manifest);
    }
    let (mut bases, mut incrs) = (Vec::from_iter(manifest.base.clone()), Vec::new());
    for path in files.parts() {
        let name = path.file_name().unwrap_or_default().as_encoded_bytes().to_vec();
        let is_listed = manifest.files().chain(&manifest.history).any(|info| info.name == name);
        if is_listed || os::fs::metadata(&path).is_ok_and(|it| it.len() == 0) {
            continue;
        }
        let seq = stdx::leading_i64(&name[files.filename.len() + 1..]).max(1);
        let kind = if name.ends_with(b".incr.aof") { &mut incrs } else { &mut bases };
        kind.push(FileInfo { name, seq });
    }
    if bases.len() > 1 || incrs.len() > bases.len() {
        let what = if manifest.is_empty() { "is missing" } else { "is incomplete" };
        return Err(format!(
            "The AOF manifest {} {what}, and the files beside it do not show what to load. Restore the manifest, or move {} away \
             to start without its data.",
            files.manifest().display(),
            files.dir.display()
        ));
    }
    manifest.base = bases.pop();
    manifest.base_seq = manifest.base.as_ref().map_or(0, |base| base.seq);
    incrs.into_iter().for_each(|info| manifest.push_incr(info));
    Ok(manifest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(manifest: &str, names: &[&str]) -> Option<String> {
        let dir = tempfile::tempdir().unwrap();
        runtime::Instance::new(dir.path()).within(|| {
            names.iter().for_each(|name| os::fs::write(name, "data").unwrap());
            os::fs::write("a.9.incr.aof", "").unwrap();
            let files = Files { dir: ".".into(), filename: b"a".to_vec() };
            let manifest = Manifest::parse(manifest.as_bytes()).unwrap_or_default();
            complete(&files, manifest).ok().map(|it| String::from_utf8(it.to_bytes()).unwrap())
        })
    }

    #[test]
    fn only_one_base_and_its_incremental_file_are_put_together() {
        let base = "file a.2.base.rdb seq 2 type b\n";
        let both = format!("{base}file a.3.incr.aof seq 3 type i\n");
        assert_eq!(completed("", &["b.1.base.rdb"]).unwrap(), "");
        assert_eq!(completed("", &["a.2.base.rdb"]).unwrap(), base);
        assert_eq!(completed("", &["a.2.base.rdb", "a.3.incr.aof"]).unwrap(), both);
        assert_eq!(completed(base, &["a.2.base.rdb", "a.3.incr.aof"]).unwrap(), both);
        assert_eq!(completed("", &["a.3.incr.aof"]), None);
        assert_eq!(completed("", &["a.1.base.rdb", "a.2.base.rdb"]), None);
        assert_eq!(completed("", &["a.2.base.rdb", "a.2.incr.aof", "a.3.incr.aof"]), None);
    }
}
