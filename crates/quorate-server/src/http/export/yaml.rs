//! Reads YAML or JSON into a tree of limited size. YAML's scalars stay text, except for nulls.
//!
//! A Serde library would infer their types, and so turn a label such as `1.10` into `1.1`.

use std::collections::HashMap;

use serde_json::{Map, Value};
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

const MAX_DEPTH: usize = 16;
/// The limit on the tree and its anchors, which aliases could otherwise multiply.
const MAX_BYTES: usize = 16 << 20;
const NODE_BYTES: usize = 100;

/// An empty document is null.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    // JSON that is indented with tabs is not valid YAML.
    if let Ok(value) = serde_json::from_str(text) {
        return Ok(value);
    }
    let mut loader =
        Loader { parser: Parser::new_from_str(text), anchors: HashMap::new(), bytes: 0 };
    let mut document = Value::Null;
    loop {
        match loader.next()? {
            Event::StreamEnd => return Ok(document),
            Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
            event => match loader.node(event, 0)? {
                Value::Null => {}
                value if document.is_null() => document = value,
                _ => return Err("it has more than one YAML document".to_owned()),
            },
        }
    }
}

struct Loader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    anchors: HashMap<usize, Value>,
    bytes: usize,
}

impl Loader<'_> {
    fn next(&mut self) -> Result<Event, String> {
        let (event, _) = self.parser.next_token().map_err(|error| {
            format!("it is not YAML or JSON at line {}: {}", error.marker().line(), error.info())
        })?;
        Ok(event)
    }

    fn node(&mut self, event: Event, depth: usize) -> Result<Value, String> {
        self.charge(NODE_BYTES, depth)?;
        let (value, anchor) = match event {
            Event::Alias(id) => {
                let value = self.anchors.get(&id).cloned().ok_or("an alias refers to itself")?;
                self.charge_copy(&value, depth)?;
                (value, 0)
            }
            Event::Scalar(text, TScalarStyle::Plain, anchor, _)
                if matches!(&*text, "" | "~" | "null") =>
            {
                (Value::Null, anchor)
            }
            Event::Scalar(text, _, anchor, _) => (Value::String(text), anchor),
            Event::SequenceStart(anchor, _) => {
                let mut items = Vec::new();
                while let Some(event) = self.next_before(&Event::SequenceEnd)? {
                    items.push(self.node(event, depth + 1)?);
                }
                (Value::Array(items), anchor)
            }
            Event::MappingStart(anchor, _) => (Value::Object(self.mapping(depth + 1)?), anchor),
            _ => return Err("it ends in the middle of a value".to_owned()),
        };
        if anchor != 0 {
            self.charge_copy(&value, depth)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    /// As in the exporter, the last of two equal keys wins, and `<<` merges other mappings.
    fn mapping(&mut self, depth: usize) -> Result<Map<String, Value>, String> {
        let mut map = Map::new();
        while let Some(event) = self.next_before(&Event::MappingEnd)? {
            let Value::String(key) = self.node(event, depth)? else {
                return Err("a key is not text".to_owned());
            };
            let event = self.next()?;
            let merged = match self.node(event, depth)? {
                Value::Array(maps) if key == "<<" => maps,
                value if key == "<<" => vec![value],
                value => {
                    map.insert(key, value);
                    continue;
                }
            };
            for other in merged {
                let Value::Object(other) = other else { return Err("<< needs a mapping".into()) };
                for (key, value) in other {
                    map.entry(key).or_insert(value);
                }
            }
        }
        Ok(map)
    }

    fn next_before(&mut self, end: &Event) -> Result<Option<Event>, String> {
        Ok(Some(self.next()?).filter(|event| event != end))
    }

    fn charge_copy(&mut self, value: &Value, depth: usize) -> Result<(), String> {
        self.charge(NODE_BYTES + value.as_str().map_or(0, str::len), depth)?;
        for (key, value) in value.as_object().into_iter().flatten() {
            self.charge(key.len(), depth)?;
            self.charge_copy(value, depth + 1)?;
        }
        value.as_array().into_iter().flatten().try_for_each(|it| self.charge_copy(it, depth + 1))
    }

    fn charge(&mut self, bytes: usize, depth: usize) -> Result<(), String> {
        self.bytes += bytes;
        match (self.bytes > MAX_BYTES, depth > MAX_DEPTH) {
            (true, _) => Err("its values exceed the limit of 16 MiB".to_owned()),
            (_, true) => Err(format!("it is nested more than {MAX_DEPTH} levels deep")),
            _ => Ok(()),
        }
    }
}
