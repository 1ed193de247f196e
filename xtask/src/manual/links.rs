//! Checks that relative links lead to a file of the checkout, and to a heading in it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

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

/// Checks the paths below `docs/` that a message or an alert rule names, and returns their number.
pub(super) fn check_mentions(root: &Path, text: &str) -> Result<usize> {
    let root = root.canonicalize()?;
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-#".contains(c));
    let links = words.filter(|word| word.starts_with("docs/") && word.contains(".md"));
    let follow = |link: &str| {
        follow(&root, &root.join("README.md"), link.trim_end_matches('.'))
            .with_context(|| format!("the link to {link} is broken"))
    };
    Ok(links.map(follow).collect::<Result<Vec<()>>>()?.len())
}

/// Checks that each alert rule links to its own heading, and returns the number of rules.
pub(super) fn check_runbooks(root: &Path, rules: &str) -> Result<usize> {
    let mut count = 0;
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap_or_default();
        let runbook = format!("runbook: docs/operating/alerts.md#{}", name.to_lowercase());
        ensure!(rule.lines().any(|line| line.trim() == runbook), "{name} lacks `{runbook}`");
        count += check_mentions(root, &runbook)?;
    }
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
    fn every_alert_links_to_its_heading() {
        let root = crate::step::root();
        let rules = std::fs::read_to_string(root.join(super::super::ALERTS)).expect("the rules");
        assert!(check_runbooks(&root, &rules).expect("valid links") > 0);
        for rule in ["- alert: A\n", "- alert: A\n  runbook: docs/operating/alerts.md#a"] {
            assert!(check_runbooks(&root, rule).is_err(), "{rule}");
        }
    }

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
