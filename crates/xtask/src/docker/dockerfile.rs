//! `cargo xtask e2e docker-build`: the Dockerfile as it stands, its first stage included.
//!
//! The images that it begins with may not be had where this runs. So others are made under their names: a small Debian with
//! a C compiler, this machine's Rust, and the sources of all crates. What comes out is tested as `e2e docker` tests its own
//! image. It takes a release build without any cache, and is no part of CI.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::{Engine, IMAGE};
use crate::{e2e, paths, run};

/// What the official image of Rust has, and a build of ours needs.
const PACKAGES: &str = "gcc,libc6-dev,make,ca-certificates";
/// The part `profiled` tests the build with a profile.
const QUICK: &str = "--build-arg=BUILD_FLAGS=--no-pgo";
/// Where the stand-in has its Rust and the crates.
const RUST: &str = "opt/rust";
const CARGO_HOME: &str = "opt/cargo";

/// Makes the image under test by the Dockerfile.
pub fn build(engine: &Engine, folder: &Path) -> Result<()> {
    let file = std::fs::read_to_string(paths::root().join("Dockerfile"))?;
    let default = |name: &str| {
        let start = format!("ARG {name}=");
        let found = file.lines().find_map(|line| line.strip_prefix(&start));
        found.with_context(|| format!("the Dockerfile has a default for {name}"))
    };
    let (rust, shell) = (default("RUST_IMAGE")?, default("SHELL_IMAGE")?);
    let root = folder.join("debian");
    lay_out_debian(&root)?;
    import(engine, &root, shell, &[])?;
    add_rust(&root)?;
    let variables = [
        format!("ENV PATH=/{RUST}/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
        format!("ENV CARGO_HOME=/{CARGO_HOME}"),
    ];
    import(engine, &root, rust, &variables)?;
    std::fs::remove_dir_all(&root)?;
    // Without BuildKit all stages are built, also the one with a shell.
    let mut build = engine.docker(&["build", "--network", "none", QUICK, "--tag", IMAGE, "."]);
    let done = run::must(build.env("DOCKER_BUILDKIT", "0").current_dir(paths::root()));
    let done = done.and_then(|()| check_drop_in(engine, folder));
    for name in [rust, shell] {
        let _ = engine.docker(&["image", "rm", "--force", name]).output();
    }
    done
}

/// The `drop-in` target starts as root and hands a root-owned bind mount to user 999.
fn check_drop_in(engine: &Engine, folder: &Path) -> Result<()> {
    const TAG: &str = "redoubt:e2e-drop-in";
    let mut build = engine.docker(&[
        "build",
        "--network",
        "none",
        QUICK,
        "--target",
        "drop-in",
        "--tag",
        TAG,
        ".",
    ]);
    run::must(build.env("DOCKER_BUILDKIT", "0").current_dir(paths::root()))?;
    let mount = format!("{}/drop-in:/data", folder.display());
    let script = "redoubt container & until redis-cli save | grep -q OK; do sleep 1; done; \
                  test $(stat -c %u:%a dump.rdb) = 999:600";
    let words = [
        "run",
        "--rm",
        "--network",
        "none",
        "--volume",
        &mount,
        TAG,
        "timeout",
        "60",
        "sh",
        "-c",
        script,
    ];
    let done = run::must(&mut engine.docker(&words));
    let _ = engine.docker(&["image", "rm", "--force", TAG]).output();
    done
}

fn lay_out_debian(root: &Path) -> Result<()> {
    if !e2e::have("mmdebstrap") {
        e2e::apt(&["install", "--yes", "--no-install-recommends", "mmdebstrap"])?;
    }
    let packages = format!("--include={PACKAGES}");
    run::must(
        Command::new("mmdebstrap")
            .args(["--variant=minbase", "--format=directory", &packages, "bookworm"])
            .arg(root),
    )
}

/// This machine's toolchain, and the crates of Cargo.lock in the place of the registry.
fn add_rust(root: &Path) -> Result<()> {
    let asked = Command::new("rustc").args(["--print", "sysroot"]).output().context("rustc")?;
    let sysroot = String::from_utf8(asked.stdout)?;
    let (rust, home) = (root.join(RUST), root.join(CARGO_HOME));
    std::fs::create_dir_all(&rust)?;
    std::fs::create_dir_all(&home)?;
    for part in ["bin", "lib"] {
        run::must(
            Command::new("cp").arg("-a").arg(Path::new(sysroot.trim()).join(part)).arg(&rust),
        )?;
    }
    run::must(
        run::cargo()
            .args(["vendor", "--quiet", "--locked"])
            .arg(home.join("crates"))
            .stdout(Stdio::null()),
    )?;
    let config = format!(
        "[source.crates-io]\nreplace-with = \"here\"\n[source.here]\ndirectory = \"/{CARGO_HOME}/crates\"\n"
    );
    Ok(std::fs::write(home.join("config.toml"), config)?)
}

/// Makes an image of a folder.
fn import(engine: &Engine, root: &Path, name: &str, changes: &[String]) -> Result<()> {
    println!("making a stand-in for {name}");
    let mut tar = Command::new("tar")
        .args(["--numeric-owner", "-cf", "-", "-C"])
        .arg(root)
        .arg(".")
        .stdout(Stdio::piped())
        .spawn()?;
    let archive = tar.stdout.take().context("the archive is piped")?;
    let mut import = engine.docker(&["import"]);
    for change in changes {
        import.args(["--change", change]);
    }
    run::must(import.args(["-", name]).stdin(archive))?;
    ensure!(tar.wait()?.success(), "tar failed");
    Ok(())
}
