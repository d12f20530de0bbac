//! `cargo xtask release`: the steps of a tagged release beside `dist` and `site`, and the check of the workflows that call them.

use std::path::PathBuf;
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
    },
    /// Makes a draft release on GitHub from the packages and the chart in target/dist. It needs `gh`.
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
        Step::Image { repository, push } => images(repository, *push),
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

fn images(repository: &str, push: bool) -> Result<()> {
    ensure!(!repository.is_empty(), "the images' name is empty");
    let docker =
        |words: &[&str]| run::must(Command::new("docker").args(words).current_dir(paths::root()));
    let mut names = vec![format!("{repository}:{VERSION}")];
    docker(&["build", "--tag", &names[0], "."])?;
    for stage in ["with-shell", "drop-in"] {
        let name = format!("{}-{stage}", names[0]);
        docker(&["build", "--tag", &name, "--target", stage, "."])?;
        names.push(name);
    }
    if push {
        names.iter().try_for_each(|name| docker(&["push", name]))?;
    }
    Ok(())
}

fn draft() -> Result<()> {
    // The directory may also hold the packages of earlier versions.
    let (sums, chart) = (tidy::read(&dist().join("SHA256SUMS"))?, format!("redoubt-{VERSION}.tgz"));
    ensure!(
        sums.contains(&format!("redoubt-{VERSION}-")),
        "no packages of {VERSION}: run `cargo xtask dist`"
    );
    ensure!(dist().join(&chart).exists(), "no {chart}: run `cargo xtask release chart`");
    run::must(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(dist()))?;
    let packages = sums.lines().filter_map(|line| line.split_whitespace().nth(1));
    run::must(
        Command::new("gh")
            .args(["release", "create", &format!("v{VERSION}"), "--draft", "--verify-tag"])
            .args(["--title", &format!("Redoubt {VERSION}")])
            .args([
                "--notes",
                "Before you upgrade, read CHANGELOG.md, which both packages contain.",
            ])
            .args(packages.chain(["SHA256SUMS", &chart]).map(|file| dist().join(file)))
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
