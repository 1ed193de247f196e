//! Extracts the checked parts of a Markdown page.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

#[derive(Default)]
pub struct Page {
    pub blocks: Vec<Block>,
    /// The destinations of links and images.
    pub links: Vec<String>,
    /// The fragments that GitHub generates for the headings.
    pub anchors: BTreeSet<String>,
    /// The code spans in the first column of each table.
    pub row_keys: Vec<String>,
}

/// A code block.
pub struct Block {
    /// The line of the opening fence, counted from 1.
    pub line: usize,
    /// The text of the nearest heading above.
    pub heading: String,
    pub language: String,
    pub text: String,
}

impl Page {
    pub fn read(path: &Path) -> Result<Page> {
        Ok(Page::parse(&fs::read_to_string(path).with_context(|| path.display().to_string())?))
    }

    pub fn parse(source: &str) -> Page {
        let mut page = Page::default();
        let mut is_first_column = false;
        let mut text = String::new();
        let mut language = String::new();
        let mut heading = String::new();
        for (event, range) in Parser::new_ext(source, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::TableRow) => is_first_column = true,
                Event::End(TagEnd::TableCell) => is_first_column = false,
                Event::Code(code) if is_first_column => page.row_keys.push(code.into_string()),
                Event::Code(part) | Event::Text(part) => text.push_str(&part),
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::End(TagEnd::Heading(_)) => {
                    page.add_anchor(&text);
                    heading.clone_from(&text);
                }
                Event::Start(Tag::CodeBlock(kind)) => {
                    text.clear();
                    language = match kind {
                        CodeBlockKind::Fenced(name) => name.into_string(),
                        CodeBlockKind::Indented => String::new(),
                    };
                }
                Event::End(TagEnd::CodeBlock) => page.blocks.push(Block {
                    line: source[..range.start].matches('\n').count() + 1,
                    heading: heading.clone(),
                    language: language.clone(),
                    text: text.clone(),
                }),
                _ => {}
            }
        }
        page
    }

    fn add_anchor(&mut self, heading: &str) {
        let mut base = heading.to_lowercase().replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut anchor = base.clone();
        let mut repeats = 0;
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
    }
}
