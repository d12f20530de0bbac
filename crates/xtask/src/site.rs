//! `cargo xtask site`: the manual as a searchable web site, built by mdBook.
//!
//! The site has the repository's layout, so the pages need no rewriting. A linked file that is no page, such as an image or
//! the alert rules, is copied beside them. Links are checked in the HTML, because mdBook derives anchors in its own way.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::{conda, paths, tidy};

const CONTENTS: &str = "docs/SUMMARY.md";

/// Builds `target/site`.
pub fn build() -> Result<()> {
    let root = paths::root().canonicalize()?;
    let (book, site) = (paths::target().join("site-work"), paths::target().join("site"));
    // mdBook wants the table of contents above all pages.
    let contents =
        tidy::read(&root.join(CONTENTS))?.replace("](", "](docs/").replace("docs/../", "");
    let pages = pages(&root)?;
    check_contents(&contents, &pages)?;

    let _ = fs::remove_dir_all(&book);
    for page in &pages {
        copy(&root.join(page), &book.join("src").join(page))?;
    }
    for file in ["book.toml", "manual.css"] {
        copy(&root.join("packaging/site").join(file), &book.join(file))?;
    }
    fs::write(book.join("src/SUMMARY.md"), contents)?;
    let mut mdbook = conda::MDBOOK.command()?;
    mdbook.arg("build").arg(&book).arg("--dest-dir").arg(&site).env("MDBOOK_LOG", "warn");
    let done = mdbook.output().context("cannot run mdbook")?;
    // A warning usually means lost text, such as a `<name>` that was taken for a tag.
    let warnings = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success() && warnings.is_empty(), "mdbook:\n{warnings}");

    let mut broken = Vec::new();
    for page in &pages {
        broken.extend(complete_links(&root, &site, page)?);
    }
    ensure!(broken.is_empty(), "broken links on the site:\n  {}", broken.join("\n  "));
    println!("site: {} pages, from {}", pages.len(), site.join("index.html").display());
    Ok(())
}

/// The Markdown files that belong on the site, relative to `root`.
fn pages(root: &Path) -> Result<Vec<PathBuf>> {
    let mut files = tidy::top_level_pages(root)?;
    for directory in ["docs", "examples"] {
        tidy::collect(&root.join(directory), "md", &mut files)?;
    }
    files.retain(|file| *file != root.join(CONTENTS));
    files.sort();
    files.iter().map(|file| Ok(file.strip_prefix(root)?.to_owned())).collect()
}

fn check_contents(contents: &str, pages: &[PathBuf]) -> Result<()> {
    let names = pages.iter().map(|page| page.to_string_lossy());
    let missing = Vec::from_iter(names.filter(|name| !contents.contains(&format!("]({name})"))));
    ensure!(missing.is_empty(), "{CONTENTS} does not list {}", missing.join(", "));
    Ok(())
}

/// Copies the files that a page links to, and returns a complaint for each link that still leads nowhere.
fn complete_links(root: &Path, site: &Path, page: &Path) -> Result<Vec<String>> {
    let built = site.join(page).with_extension("html");
    let follow = |link: &str| {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if path.is_empty() { built.clone() } else { built.with_file_name(path) };
        if target.extension().is_some_and(|extension| extension == "html") {
            let html = fs::read_to_string(target).context("no such page")?;
            ensure!(
                anchor.is_empty() || html.contains(&format!(" id=\"{anchor}\"")),
                "no such heading"
            );
            return Ok(());
        }
        let source = root.join(page).with_file_name(path).canonicalize().context("no such file")?;
        ensure!(source.is_file(), "the site cannot show a directory");
        copy(&source, &site.join(source.strip_prefix(root).context("outside the repository")?))
    };
    let html = tidy::read(&built)?;
    let (_, rest) = html.split_once("<main>").context("a page without <main>")?;
    let (main, _) = rest.split_once("</main>").context("a page without </main>")?;
    let complaint = |link| Some(format!("{}: {link}: {}", page.display(), follow(link).err()?));
    Ok(local_links(main).filter_map(complaint).collect())
}

/// The targets of links and images, except URLs. In text and code, mdBook escapes `<`.
fn local_links(html: &str) -> impl Iterator<Item = &str> {
    html.split('<')
        .filter_map(|rest| Some(rest.split_once('>')?.0))
        .filter_map(|tag| tag.split_once(" href=\"").or(tag.split_once(" src=\"")))
        .filter_map(|(_, value)| value.split('"').next())
        .filter(|link| !link.contains(':'))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("a file without a directory")?)?;
    fs::copy(from, to).map(drop).with_context(|| format!("cannot copy {}", from.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_outside_the_table_of_contents_is_an_error() {
        let error = check_contents("- [A](x/a.md)", &["x/a.md".into(), "a.md".into()]).unwrap_err();
        assert_eq!(error.to_string(), format!("{CONTENTS} does not list a.md"));
    }

    #[test]
    fn linked_files_are_copied_and_dead_links_are_named() -> Result<()> {
        let site = paths::scratch_dir("site")?;
        let links = [
            "#here",
            "#gone",
            "monitoring/alerts.yml",
            "monitoring",
            "b.html",
            "https://example.org",
        ];
        let links = links.map(|link| format!("<a href=\"{link}\">x</a>")).concat();
        fs::write(
            site.join("a.html"),
            format!("<main><h1 id=\"here\">{links}<img src=\"c.png\"></main>"),
        )?;
        assert_eq!(
            complete_links(&paths::root().canonicalize()?, &site, Path::new("a.md"))?,
            [
                "a.md: #gone: no such heading",
                "a.md: monitoring: the site cannot show a directory",
                "a.md: b.html: no such page",
                "a.md: c.png: no such file"
            ]
        );
        assert!(site.join("monitoring/alerts.yml").is_file());
        Ok(fs::remove_dir_all(site)?)
    }
}
