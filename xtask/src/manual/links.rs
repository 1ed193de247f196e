//! Checks that relative links lead to a file of the checkout, and to a heading in it.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::markdown::Page;

/// Returns the number of relative links, or an error that lists the broken ones.
pub(super) fn check(root: &Path, pages: &[PathBuf]) -> Result<usize> {
    let root = root.canonicalize()?;
    let mut count = 0;
    let mut broken = Vec::new();
    for page in pages {
        for link in Page::read(page)?.links.iter().filter(|link| !is_checked_elsewhere(link)) {
            count += 1;
            if let Err(error) = follow(&root, page, link) {
                let name = page.strip_prefix(&root).unwrap_or(page).display();
                broken.push(format!("{name} links to {link}: {error:#}"));
            }
        }
    }
    ensure!(broken.is_empty(), "{}", broken.join("; "));
    Ok(count)
}

/// Whether the link is a URL, or a path to a Rust item, which rustdoc checks.
fn is_checked_elsewhere(link: &str) -> bool {
    link.contains("://") || link.contains("::")
}

fn follow(root: &Path, page: &Path, link: &str) -> Result<()> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    ensure!(target.canonicalize()?.starts_with(root), "outside the checkout");
    ensure!(anchor.is_empty() || Page::read(&target)?.anchors.contains(anchor), "no such heading");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_and_headings_are_reported() {
        let dir = tempfile::tempdir().expect("a directory");
        let pages = [dir.path().join("a.md")];
        let check_link = |link: &str| {
            let text = format!("# A `b.c`\n# A b.c\n`[code](x)` [two\nlines]({link})");
            std::fs::write(&pages[0], text).expect("written");
            check(dir.path(), &pages)
        };
        for link in ["a.md", ".", "#a-bc", "a.md#a-bc-1"] {
            assert_eq!(check_link(link).expect(link), 1);
        }
        for link in ["b.md", "..", "#a", "a.md#a-bc-2"] {
            let error = check_link(link).expect_err(link).to_string();
            assert!(error.contains(&format!("a.md links to {link}:")), "{error}");
        }
    }
}
