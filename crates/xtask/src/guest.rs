//! `cargo xtask guest`: the Debian package and the Helm chart, in emulated machines that have a kernel of their own and no network.
//!
//! This module makes the guests' disk and what they install. The tests in `tests/guest` boot them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::run::{self, Counts};
use crate::{conda, debian, dist, docker, e2e, paths};

const PACKAGES: &[&str] = &[
    "adduser",
    "busybox-static",
    "conntrack",
    "containerd",
    "containernetworking-plugins",
    "dbus",
    "e2fsprogs",
    "iproute2",
    "iptables",
    "kmod",
    "linux-image-cloud-amd64",
    "netbase",
    "nfs-kernel-server",
    "openssl",
    "procps",
    "python3",
    "systemd-sysv",
    "udev",
];

/// Packages of conda-forge, their versions, and the programs that the guest takes from each.
const KUBERNETES: &[(&str, &str, &str)] = &[
    (
        "kubernetes-server",
        conda::KUBERNETES_VERSION,
        "kube-apiserver kube-controller-manager kube-scheduler",
    ),
    ("kubernetes-node", conda::KUBERNETES_VERSION, "kubelet kube-proxy"),
    ("kubernetes-client", conda::KUBERNETES_VERSION, "kubectl"),
    (conda::HELM.package, conda::HELM.version, "helm"),
    ("etcd", conda::ETCD_VERSION, "etcd"),
    ("coredns", "1.8.4", "coredns"),
];

/// What the command line says.
#[derive(clap::Args)]
pub struct Options {
    /// Only tests whose name fits (pytest's -k), such as `systemd` or `kubernetes`.
    filter: Option<String>,
    /// Further arguments for pytest.
    #[arg(last = true)]
    pytest: Vec<String>,
}

/// Runs the guest tier on the release build, or on `REDOUBT_BIN`.
pub fn run(options: &Options) -> Result<(Counts, bool)> {
    ensure!(cfg!(target_arch = "x86_64"), "the guests run this machine's build, and are x86-64");
    e2e::install(&[("dpkg-shlibdeps", "dpkg-dev"), ("mkfs.ext4", "e2fsprogs")])?;
    let home = paths::target().join("guest");
    let (qemu, system) = (debian::emulator()?, debian::system("guest-system", PACKAGES)?);
    make_disk(&system, &home.join("base.img"))?;
    make_products(&e2e::build_product()?, &home.join("products"))?;

    let mut command = e2e::pytest_in("tests/guest")?;
    command.envs([("GUEST_HOME", home), ("GUEST_SYSTEM", system), ("E2E_QEMU", qemu)]);
    match &options.filter {
        Some(filter) => command.args(["-k", filter]),
        None => command.args(["-n", "2"]),
    };
    run::counted(command.args(&options.pytest))
}

/// The disk of which each guest gets a private overlay.
fn make_disk(system: &Path, disk: &Path) -> Result<()> {
    for (package, version, programs) in KUBERNETES {
        let prefix = paths::target().join("tools").join(package);
        conda::install(&prefix, package, version)?;
        for name in programs.split(' ') {
            fs::copy(prefix.join("bin").join(name), system.join("usr/local/bin").join(name))?;
        }
    }
    run::must(Command::new(paths::root().join("tests/guest/prepare-system.sh")).arg(system))?;
    fs::create_dir_all(disk.parent().expect("it is in the target directory"))?;
    let _ = fs::remove_file(disk);
    let options = ["-q", "-E", "lazy_itable_init=0", "-d"];
    run::must(Command::new("/sbin/mkfs.ext4").args(options).arg(system).arg(disk).arg("8G"))
}

/// The packages, and the image's one layer as `root.tar`.
fn make_products(binary: &Path, out: &Path) -> Result<PathBuf> {
    let _ = fs::remove_dir_all(out);
    docker::pack_root(binary, out)?;
    let (binary, out) = (Some(binary.to_owned()), Some(out.to_owned()));
    dist::run(&dist::Options { binary, out, fast: true, ..Default::default() })
}
