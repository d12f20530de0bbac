//! Programs from conda-forge that the tests, the site and releases need and Debian lacks.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context, Result};

use crate::parts::Tier;
use crate::{paths, run};

/// A program in a pinned package.
pub struct Tool {
    program: &'static str,
    /// Its name in conda-forge.
    pub package: &'static str,
    /// The pinned version.
    pub version: &'static str,
}

/// Checks the workflows.
pub const ACTIONLINT: Tool =
    Tool { program: "actionlint", package: "actionlint", version: "1.7.12" };
/// Packages and renders the chart.
pub const HELM: Tool = Tool { program: "helm", package: "kubernetes-helm", version: "4.2.0" };
/// The etcd that the benchmark of pauses runs.
pub const ETCD_VERSION: &str = "3.4.16";
/// The Kubernetes that the chart is tested on.
pub const KUBERNETES_VERSION: &str = "1.34.3";
/// Builds the site.
pub const MDBOOK: Tool = Tool { program: "mdbook", package: "mdbook", version: "0.5.2" };

impl Tool {
    /// Installs the program if necessary. The command runs at the root of the workspace.
    pub fn command(&self) -> Result<Command> {
        let prefix = paths::target().join("tools").join(self.package);
        install(&prefix, self.package, self.version)
            .with_context(|| format!("cannot fetch {} with micromamba", self.program))?;
        let mut command = Command::new(prefix.join("bin").join(self.program));
        command.current_dir(paths::root());
        Ok(command)
    }
}

/// Installs a package in `prefix`, unless that version is there.
pub fn install(prefix: &Path, package: &str, version: &str) -> Result<()> {
    create(prefix, &[package], version, &[])
}

/// Like [`install`], for several packages and without their dependencies.
pub fn install_alone(prefix: &Path, packages: &[&str], version: &str) -> Result<()> {
    create(prefix, packages, version, &["--no-deps"])
}

fn create(prefix: &Path, packages: &[&str], version: &str, options: &[&str]) -> Result<()> {
    // The parts of a test run share one package cache, from two threads.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _guard = INSTALLING.lock().unwrap();
    let stamp = prefix.join(format!("installed-{version}"));
    if !stamp.exists() {
        let _ = std::fs::remove_dir_all(prefix);
        let mut create = micromamba();
        create.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
        create.arg(prefix).args(options);
        run::must(create.args(packages.iter().map(|package| format!("{package}={version}"))))?;
        std::fs::write(stamp, "")?;
    }
    Ok(())
}

/// micromamba with the user's settings, but with its caches and its list of environments under `target/`.
fn micromamba() -> Command {
    let (mut command, state) = (Command::new("micromamba"), paths::target().join("tools/mamba"));
    for (variable, file) in [("CONDARC", ".condarc"), ("MAMBARC", ".mambarc")] {
        let file = std::env::home_dir().unwrap_or_default().join(file);
        if file.exists() && std::env::var_os(variable).is_none() {
            command.env(variable, file);
        }
    }
    command.envs(["HOME", "XDG_CACHE_HOME"].map(|variable| (variable, state.join("home"))));
    command.env("MAMBA_ROOT_PREFIX", state.join("root"));
    command.env("CONDA_PKGS_DIRS", state.join("root/pkgs"));
    command
}

/// The rollouts of the Helm chart are also tested on the oldest Kubernetes that it accepts, and on one that ignores
/// `minReadySeconds`. The tests find them in `target/tools/kubernetes-VERSION`.
const OLDER_KUBERNETES: [&str; 2] = ["1.30.3", "1.33.4"];

/// Installs what the tests of the Helm chart and of backups need in this tier. Returns directories for `PATH`.
pub fn test_tools(tier: Tier) -> Result<Vec<PathBuf>> {
    let mut packages = vec![(HELM.package, HELM.version)];
    if tier.is_long() {
        packages.extend([
            ("kubernetes-server", KUBERNETES_VERSION),
            ("etcd", ETCD_VERSION),
            ("seaweedfs", "4.18"),
        ]);
        for version in OLDER_KUBERNETES {
            let prefix = paths::target().join(format!("tools/kubernetes-{version}"));
            install(&prefix, "kubernetes-server", version)?;
        }
    }
    let bin = |(package, version)| {
        let prefix = paths::target().join("tools").join(package);
        install(&prefix, package, version).map(|()| prefix.join("bin"))
    };
    packages.into_iter().map(bin).collect()
}
