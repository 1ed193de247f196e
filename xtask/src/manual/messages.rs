//! Checks that the messages on the troubleshooting page exist in the source, and that the pages
//! which messages name exist too.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::markdown::Page;
use crate::step::root;

const PAGE: &str = "docs/operating/troubleshooting.md";

/// Path components of code that is not in the binary.
const TEST_CODE: [&str; 5] =
    ["tests", "tests.rs", "quorate-explore", "quorate-sim", "quorate-testkit"];

/// Returns the number of quoted messages, or an error that lists those that no file contains.
pub(super) fn check(sources: &[PathBuf]) -> Result<usize> {
    let page = fs::read_to_string(root().join(PAGE)).context(PAGE)?;
    let mut missing = Page::parse(&page).row_keys;
    let codes = page.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`'));
    missing.extend(codes.map(str::to_owned));
    let count = missing.len();
    ensure!(count > 0, "{PAGE} quotes no messages");
    for path in sources {
        let relative = path.strip_prefix(root())?;
        if !relative.iter().any(|part| TEST_CODE.iter().any(|name| part == *name)) {
            let code = production_code(&fs::read_to_string(path)?);
            super::links::check_mentions(&root(), &code).context(relative.display().to_string())?;
            missing.retain(|message| !code.contains(message));
        }
    }
    ensure!(missing.is_empty(), "{PAGE} quotes messages that are not in the source: {missing:?}");
    Ok(count)
}

/// Drops comment lines and the test module, and joins continued string literals.
fn production_code(source: &str) -> String {
    let lines = source.lines().take_while(|line| *line != "mod tests {").map(str::trim_start);
    let lines: Vec<_> = lines.filter(|line| !line.starts_with("//")).collect();
    lines.join("\n").replace("\\\n", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_tests_do_not_count() {
        let source = "/// old\n\"slow \\\n    disk\"\nmod tests {\n\"old\"\n}";
        assert_eq!(production_code(source), "\"slow disk\"");
    }

    #[test]
    fn missing_messages_are_named() {
        let error = check(&[]).expect_err("no sources").to_string();
        assert!(error.contains("\"INCONSISTENT_CLUSTER_ID\""), "{error}");
        assert!(error.contains("\"majority-down\""), "{error}");
    }
}
