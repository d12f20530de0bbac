//! Directories with Debian packages in them: the guest's system, and an emulator that need not be installed.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{e2e, paths, run};

const RELEASE: &str = "bookworm";

/// qemu 10, which is only unpacked, because installing it would replace the machine's own qemu packages.
pub fn emulator() -> Result<PathBuf> {
    let packages =
        "qemu-system-x86 qemu-system-common qemu-system-data qemu-utils qemu-user seabios";
    let packages = packages.split(' ').map(|name| format!("{name}/{RELEASE}-backports"));
    make("qemu", "extract", &Vec::from_iter(packages))
}

/// A minimal system with these packages installed.
pub fn system(name: &str, packages: &[&str]) -> Result<PathBuf> {
    make(name, "minbase", &Vec::from_iter(packages.iter().map(|it| it.to_string())))
}

/// Makes `target/tools/NAME`, unless it is there with these packages.
fn make(name: &str, variant: &str, packages: &[String]) -> Result<PathBuf> {
    let (root, wanted) = (paths::target().join("tools").join(name), packages.join(","));
    let stamp = root.with_extension("installed");
    if root.exists() && fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(root);
    }
    ensure!(rustix::process::geteuid().is_root(), "only root can make {}", root.display());
    e2e::install(&[("mmdebstrap", "mmdebstrap")])?;
    let _ = fs::remove_file(&stamp);
    let _ = fs::remove_dir_all(&root);
    fs::create_dir_all(&root)?;
    let mirror = mirror()?;
    // In a mount namespace, an interrupted run leaves nothing mounted in the directory.
    run::must(
        Command::new("unshare")
            .args(["--mount", "mmdebstrap", "--mode=root", "--dpkgopt=force-unsafe-io"])
            .args([format!("--variant={variant}"), format!("--include={wanted}")])
            .arg(RELEASE)
            .arg(&root)
            .args(["", "-backports"].map(|suite| format!("deb {mirror} {RELEASE}{suite} main"))),
    )?;
    fs::write(stamp, wanted)?;
    Ok(root)
}

/// Where this machine gets Debian's packages.
fn mirror() -> Result<String> {
    e2e::apt(&["--quiet", "update"])?;
    let words = ["indextargets", "--format", "$(REPO_URI)", "Label: Debian"];
    let listed = Command::new("apt-get").args(words).output()?.stdout;
    Ok(str::from_utf8(&listed)?.lines().next().context("this needs a Debian machine")?.to_owned())
}
