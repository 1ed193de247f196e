//! The `KAFKA_*` variables of the apache/kafka image, as lines of a properties file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use crate::failure::Failure;

/// Variables that configure the JVM or its logging, without the prefix.
const JVM_VARIABLES: [&str; 12] = [
    "GC_LOG_OPTS",
    "HEAP_OPTS",
    "JMX_HOSTNAME",
    "JMX_OPTS",
    "JMX_PORT",
    "JVM_PERFORMANCE_OPTS",
    "LOG4J_LOGGERS",
    "LOG4J_OPTS",
    "LOG4J_ROOT_LOGLEVEL",
    "OPTS",
    "TOOLS_LOG4J_LOGLEVEL",
    "VERSION",
];

/// Converts the variables. As in Apache's image, values are copied as they are, so they follow the
/// escape rules of a properties file.
pub(super) fn properties(
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<u8>, Failure> {
    let mut lines = Vec::new();
    for (name, value) in variables.collect::<BTreeMap<_, _>>() {
        let name = name.to_string_lossy();
        let Some(key) = name.strip_prefix("KAFKA_") else { continue };
        if JVM_VARIABLES.contains(&key) || (key == "ADVERTISED_LISTENERS" && value.is_empty()) {
            continue;
        }
        let key = key.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_");
        if !is_one_logical_line(&format!("{key}={}", value.display())) {
            return Err(Failure::new(format!("the variable {name:?} contains a line break")).next(
                "put its value on one line, or end each line but the last with a backslash",
            ));
        }
        // The empty line ends a preceding value that has a trailing backslash.
        lines.extend([b"\n\n", key.as_bytes(), b"=", value.as_bytes()].concat());
    }
    lines.push(b'\n');
    Ok(lines)
}

/// Tells whether every inner line break is escaped. Otherwise part of a value would become a key.
fn is_one_logical_line(text: &str) -> bool {
    let text = text.trim_end().replace("\r\n", "\n");
    let is_continued = |line: &str| (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
    text.rsplit(['\n', '\r']).skip(1).all(is_continued)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(name: &str, value: &str) -> Result<String, Failure> {
        let lines = properties([(name.into(), value.into())].into_iter())?;
        Ok(String::from_utf8(lines).unwrap().trim().to_owned())
    }

    #[test]
    fn names_map_as_in_the_apache_image() {
        assert_eq!(convert("KAFKA_A_B__C___D", "x_Y").unwrap(), "a.b_c-d=x_Y");
        for name in ["KAFKA_HEAP_OPTS", "CLUSTER_ID", "MY_KAFKA_NODE_ID"] {
            assert_eq!(convert(name, "1").unwrap(), "");
        }
        assert_eq!(convert("KAFKA_ADVERTISED_LISTENERS", "").unwrap(), "");
    }

    #[test]
    fn a_value_cannot_add_a_key_and_is_not_printed() {
        for value in ["secret\nlog.dirs=/x", "secret\rb", "secret\\\\\nb"] {
            let error = convert("KAFKA_A", value).unwrap_err().to_string();
            assert!(error.contains("KAFKA_A") && !error.contains("secret"), "{error}");
        }
        assert_eq!(convert("KAFKA_A", "one \\\ntwo\n").unwrap(), "a=one \\\ntwo");
    }
}
