//! `cargo xtask release`: the steps of a tagged release beside `dist` and `site`, and the check of the workflows that call them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::dist::VERSION;
use crate::{conda, paths, run, tidy};

/// One step of a release.
#[derive(clap::Subcommand)]
pub enum Step {
    /// Checks that a tag, the crates, the chart and the changelog name the same version.
    Check {
        /// Such as v1.2.3.
        tag: String,
    },
    /// Packages the Helm chart into target/dist.
    Chart,
    /// Builds the images VERSION, VERSION-with-shell and VERSION-drop-in with Docker.
    Image {
        /// The images' name, without a tag.
        repository: String,
        /// Push the images once all three are built.
        #[arg(long)]
        push: bool,
        /// End each tag with this machine's architecture, for `join`.
        #[arg(long)]
        part: bool,
    },
    /// Publishes each image for both architectures under one tag, from the parts that have been pushed.
    Join {
        /// The images' name, without a tag.
        repository: String,
    },
    /// Makes a draft release on GitHub from the packages and the chart in target/dist and its subdirectories. It needs `gh`.
    Draft,
}

/// Runs a step.
pub fn run(step: &Step) -> Result<()> {
    let read = |file| tidy::read(&paths::root().join(file));
    match step {
        Step::Check { tag } => {
            check(VERSION, tag, &read("charts/redoubt/Chart.yaml")?, &read("CHANGELOG.md")?)
        }
        Step::Chart => run::must(
            conda::HELM.command()?.args(["package", "charts/redoubt", "--destination"]).arg(dist()),
        ),
        Step::Image { repository, push, part } => images(repository, *push, *part),
        Step::Join { repository } => join(repository),
        Step::Draft => draft(),
    }
}

fn dist() -> PathBuf {
    paths::target().join("dist")
}

fn check(version: &str, tag: &str, chart: &str, changelog: &str) -> Result<()> {
    ensure!(tag == format!("v{version}"), "the tag is {tag}, but Cargo.toml calls for v{version}");
    for (file, text, prefix) in [
        ("Chart.yaml", chart, "version:"),
        ("Chart.yaml", chart, "appVersion:"),
        ("CHANGELOG.md", changelog, "##"),
    ] {
        let wanted = format!("{prefix} {version}");
        ensure!(text.lines().any(|line| line == wanted), "{file} lacks the line `{wanted}`");
    }
    Ok(())
}

/// Each image's name, and the Dockerfile's stage unless it is the last.
fn image_names(repository: &str) -> Result<[(String, Option<&'static str>); 3]> {
    ensure!(!repository.is_empty(), "the images' name is empty");
    let name = format!("{repository}:{VERSION}");
    Ok([None, Some("with-shell"), Some("drop-in")]
        .map(|stage| (stage.map_or(name.clone(), |stage| format!("{name}-{stage}")), stage)))
}

fn docker() -> Command {
    let mut command = Command::new("docker");
    command.current_dir(paths::root());
    command
}

fn images(repository: &str, push: bool, is_part: bool) -> Result<()> {
    let mut images = image_names(repository)?;
    for (name, stage) in &mut images {
        if is_part {
            *name += &format!("-{}", std::env::consts::ARCH);
        }
        let stage = stage.map(|stage| format!("--target={stage}"));
        run::must(docker().args(["build", "--tag", name]).args(stage).arg("."))?;
    }
    images
        .iter()
        .filter(|_| push)
        .try_for_each(|(name, _)| run::must(docker().args(["push", name])))
}

fn join(repository: &str) -> Result<()> {
    image_names(repository)?.iter().try_for_each(|(name, _)| {
        let parts = ["x86_64", "aarch64"].map(|architecture| format!("{name}-{architecture}"));
        run::must(docker().args(["buildx", "imagetools", "create", "--tag", name]).args(parts))
    })
}

/// Checks this version's packages in `dist` and its subdirectories. Returns them, and the text of one SHA256SUMS for all.
fn packages(dist: &Path) -> Result<(Vec<PathBuf>, String)> {
    let mut directories: Vec<_> =
        std::fs::read_dir(dist)?.map(|it| Ok(it?.path())).collect::<Result<_>>()?;
    directories.push(dist.to_owned());
    directories.sort();
    let (mut files, mut all) = (Vec::new(), String::new());
    for directory in directories {
        // There may also be the packages of earlier versions.
        let sums = std::fs::read_to_string(directory.join("SHA256SUMS")).unwrap_or_default();
        if sums.contains(&format!("redoubt-{VERSION}-")) {
            run::must(
                Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(&directory),
            )?;
            files.extend(
                sums.lines()
                    .filter_map(|line| Some(directory.join(line.split_whitespace().nth(1)?))),
            );
            all += &sums;
        }
    }
    ensure!(!files.is_empty(), "no packages of {VERSION}: run `cargo xtask dist`");
    Ok((files, all))
}

fn draft() -> Result<()> {
    let chart = dist().join(format!("redoubt-{VERSION}.tgz"));
    ensure!(chart.exists(), "no {}: run `cargo xtask release chart`", chart.display());
    let ((packages, all), sums) =
        (packages(&dist())?, paths::scratch_dir("draft")?.join("SHA256SUMS"));
    std::fs::write(&sums, all)?;
    run::must(
        Command::new("gh")
            .args(["release", "create", &format!("v{VERSION}"), "--draft", "--verify-tag"])
            .args(["--title", &format!("Redoubt {VERSION}")])
            .args(["--notes", "Before you upgrade, read CHANGELOG.md, which the packages contain."])
            .args(packages)
            .args([sums, chart])
            .current_dir(paths::root()),
    )
}

/// Runs actionlint on the workflows.
pub fn lint_workflows() -> Result<()> {
    // The result must not depend on which other linters are installed.
    run::must(conda::ACTIONLINT.command()?.args(["-shellcheck=", "-pyflakes="]).args(workflows()?))
}

fn workflows() -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    tidy::collect(&paths::root().join(".github/workflows"), "yml", &mut files)?;
    Ok(files)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn every_version_must_agree() {
        let chart = "version: 1.2.3\nappVersion: 1.2.3\n";
        assert!(check("1.2.3", "v1.2.3", chart, "## 1.2.3").is_ok());
        for (tag, chart, changelog, culprit) in [
            ("v1.2.4", chart, "## 1.2.3", "the tag"),
            ("v1.2.3", "version: 1.2.3\nappVersion: 1.2.2", "## 1.2.3", "appVersion"),
            ("v1.2.3", chart, "## 1.2.30", "CHANGELOG.md"),
        ] {
            assert!(
                check("1.2.3", tag, chart, changelog).unwrap_err().to_string().contains(culprit)
            );
        }
    }

    #[test]
    fn a_draft_has_the_packages_of_each_architecture_and_no_damaged_one() -> Result<()> {
        let dist = paths::scratch_dir("packages")?;
        let files = ["aarch64", "x86_64"]
            .map(|it| dist.join(format!("{it}/redoubt-{VERSION}-{it}-linux.tar.gz")));
        for file in &files {
            let (directory, name) = (file.parent().unwrap(), file.file_name().unwrap());
            std::fs::create_dir(directory)?;
            std::fs::write(file, "package")?;
            let sums = Command::new("sha256sum").arg(name).current_dir(directory).output()?.stdout;
            std::fs::write(directory.join("SHA256SUMS"), sums)?;
        }
        let (found, sums) = packages(&dist)?;
        assert_eq!((&found[..], sums.lines().count()), (&files[..], 2));
        std::fs::write(&files[1], "damaged")?;
        assert!(packages(&dist).is_err());
        Ok(std::fs::remove_dir_all(dist)?)
    }

    #[test]
    fn the_workflows_run_only_tasks_that_exist() -> Result<()> {
        let text: String =
            workflows()?.iter().map(|file| tidy::read(file)).collect::<Result<_>>()?;
        let commands = Vec::from_iter(
            text.lines()
                .filter_map(|line| line.trim_start_matches([' ', '-']).strip_prefix("run: ")),
        );
        assert!(!commands.is_empty());
        for command in commands {
            assert!(command.starts_with("cargo xtask "), "{command}");
            crate::Arguments::try_parse_from(command.split(' ').skip(1))?;
        }
        Ok(())
    }
}
