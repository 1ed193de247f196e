//! Validation of client metrics subscriptions (KIP-714), with Kafka's messages.

use quorate_metadata::values::trim;
use regex_syntax::ast::{self, Ast, ClassSetItem, GroupKind, RepetitionKind, RepetitionRange};

use super::resource::{invalid_config, invalid_request};
use crate::settings::catalog;
use crate::settings::resource::{Configs, ResourceType};
use crate::settings::values::{parse_int, parse_list};
use crate::turn::error::ApiError;

const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

const PROPERTIES: &str = "Lower Upper ASCII Alpha Digit Alnum Punct Graph Print Blank Cntrl XDigit \
                          Space L Lu Ll M N Nd P S Z C";

/// Checks all configs of a subscription.
pub(super) fn check(configs: &Configs<'_>) -> Result<(), ApiError> {
    if let Some(name) = ResourceType::ClientMetrics.unknown_name(configs) {
        return Err(invalid_request(format!("Unknown client metrics configuration: {name}")));
    }
    for entry in catalog::entries(ResourceType::ClientMetrics) {
        if let Some(value) = configs.get(entry.name) {
            entry.check(value).map_err(|invalid| invalid_config(invalid.message(entry.name)))?;
        }
    }
    let interval = configs.get("interval.ms").and_then(|text| parse_int(text));
    if let Some(value) = interval.filter(|value| !(100..=3_600_000).contains(value)) {
        return Err(invalid_request(format!(
            "Invalid value {value} for interval.ms, interval must be between 100 and 3600000 \
             (1 hour)"
        )));
    }
    for item in parse_list(configs.get("match").unwrap_or(&"")) {
        let is_valid = item.trim_end_matches('=').split_once('=').is_some_and(|(name, pattern)| {
            SELECTORS.contains(&trim(name)) && !pattern.contains('=') && compiles(trim(pattern))
        });
        if !is_valid {
            return Err(invalid_config(format!("Illegal client matching pattern: {item}")));
        }
    }
    Ok(())
}

/// Whether brokers can compile a regular expression. This accepts the syntax that Java shares with
/// Rust, and negative lookahead.
fn compiles(pattern: &str) -> bool {
    let pattern = pattern.replace("(?!", "(?:");
    let parsed = ast::parse::Parser::new().parse(&pattern);
    parsed.is_ok_and(|parsed| ast::visit(&parsed, JavaSyntax(&pattern)).is_ok())
}

/// Rejects the constructs that only Rust has.
struct JavaSyntax<'a>(&'a str);

impl JavaSyntax<'_> {
    fn text(&self, span: &ast::Span) -> &str {
        &self.0[span.start.offset..span.end.offset]
    }

    fn has_flags(&self, flags: &ast::Flags) -> bool {
        !self.text(&flags.span).contains(['R', 'x'])
    }

    fn has_literals(&self, span: &ast::Span) -> bool {
        !["\\U", "\\u{", "\\v"].iter().any(|escape| self.text(span).contains(escape))
    }

    fn has_property(&self, span: &ast::Span) -> bool {
        let name = &self.text(span)["\\p".len()..];
        let name = name.strip_prefix('{').and_then(|name| name.strip_suffix('}')).unwrap_or(name);
        PROPERTIES.split(' ').any(|known| known == name)
    }

    fn has_repetition(&self, outer: &ast::Repetition) -> bool {
        match (&*outer.ast, &outer.op.kind) {
            // Java reads the second operator of `a*+` as "possessive".
            (Ast::Repetition(inner), kind) => {
                let is_second = !matches!(*inner.ast, Ast::Repetition(_));
                is_second && inner.greedy && outer.greedy && *kind == RepetitionKind::OneOrMore
            }
            (_, RepetitionKind::Range(RepetitionRange::Exactly(count))) => {
                let has_space = self.text(&outer.op.span).contains(char::is_whitespace);
                i32::try_from(*count).is_ok() && !has_space
            }
            _ => true,
        }
    }
}

impl ast::Visitor for JavaSyntax<'_> {
    type Output = ();
    type Err = ();

    fn finish(self) -> Result<(), ()> {
        Ok(())
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), ()> {
        let is_shared = match node {
            Ast::Flags(set) => self.has_flags(&set.flags),
            Ast::Literal(_) => self.has_literals(node.span()),
            Ast::Assertion(_) => !self.text(node.span()).contains('{'),
            Ast::ClassUnicode(_) => self.has_property(node.span()),
            Ast::Repetition(repetition) => self.has_repetition(repetition),
            Ast::Group(group) => match &group.kind {
                GroupKind::CaptureIndex(_) => true,
                GroupKind::CaptureName { starts_with_p, name } => {
                    !starts_with_p && name.name.bytes().all(|byte| byte.is_ascii_alphanumeric())
                }
                GroupKind::NonCapturing(flags) => self.has_flags(flags),
            },
            _ => true,
        };
        is_shared.then_some(()).ok_or(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), ()> {
        let is_shared = match item {
            ClassSetItem::Literal(_) | ClassSetItem::Range(_) => self.has_literals(item.span()),
            ClassSetItem::Unicode(_) => self.has_property(item.span()),
            _ => true,
        };
        is_shared.then_some(()).ok_or(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ast::ClassSetBinaryOp) -> Result<(), ()> {
        Err(())
    }
}
