//! A report as Markdown. Every cell has the median of its rounds, and their range.

use anyhow::{Context, Result};

use super::{Report, Target, distinct, median};

/// Formats a number with three significant digits or as a whole number: `0.0123`, `12,345`.
pub(in crate::bench) fn number(value: f64) -> String {
    let limits = [99.95, 9.995, 0.9995, 0.09995];
    let decimals = limits.iter().filter(|&&limit| value.abs() < limit).count();
    let mut text = format!("{value:.*}", if value.fract() == 0.0 { 0 } else { decimals });
    let sign = usize::from(value < 0.0);
    let mut end = text.find('.').unwrap_or(text.len());
    while end > 3 + sign {
        end -= 3;
        text.insert(end, ',');
    }
    text
}

fn cell(values: impl IntoIterator<Item = f64>) -> String {
    let mut values: Vec<f64> = values.into_iter().filter(|it| it.is_finite()).collect();
    values.sort_by(f64::total_cmp);
    match values[..] {
        [] => "-".to_owned(),
        [least, .., most] if least < most => {
            format!("{} ({} to {})", number(median(&values)), number(least), number(most))
        }
        _ => number(values[0]),
    }
}

fn measured(target: &Target) -> String {
    let is_complete = !target.values.is_empty() && target.values.iter().all(|it| it.is_finite());
    if is_complete { cell(target.values.clone()) } else { "not measured".to_owned() }
}

/// Renders a header and rows. The first `labels` columns are aligned left.
fn grid(title: &str, labels: usize, rows: &[Vec<String>]) -> String {
    let mut lines: Vec<String> = rows.iter().map(|it| format!("| {} |", it.join(" | "))).collect();
    let rule = format!("|{}{}", "---|".repeat(labels), "--:|".repeat(rows[0].len() - labels));
    lines.insert(1, rule);
    format!("### {title}\n\n{}\n\n", lines.join("\n"))
}

fn table(report: &Report, title: &str) -> String {
    let samples = || report.samples.iter().filter(|sample| sample.table == title);
    let labels = distinct(samples().flat_map(|sample| sample.labels.keys().cloned()));
    let figures = distinct(samples().flat_map(|sample| sample.figures.keys().cloned()));
    let mut rows = vec![[labels.clone(), figures.clone()].concat()];
    for row in report.rows(title) {
        let cells = figures.iter().map(|it| cell(report.series(title, &row, it).into_values()));
        rows.push(row.iter().map(|&label| label.to_owned()).chain(cells).collect());
    }
    // A few rows of many figures read better as columns.
    if labels.len() == 1 && rows.len() <= 4 && figures.len() > 6 {
        let column = |index: usize| rows.iter().map(|row| row[index].clone()).collect();
        rows = (0..=figures.len()).map(column).collect();
    }
    grid(title, labels.len(), &rows)
}

pub(super) fn markdown(report: &Report) -> String {
    let mut text = format!("`{}`\n\n- {}\n\n", report.command, report.conditions.join("\n- "));
    for title in distinct(report.samples.iter().map(|sample| &sample.table)) {
        text += &table(report, title);
    }
    let mut rows = vec![["Figure", "Target", "Measured", "Met"].map(str::to_owned).to_vec()];
    for target in &report.targets {
        let met = if target.met { "yes" } else { "**no**" }.to_owned();
        rows.push(vec![target.name.clone(), target.bound.to_string(), measured(target), met]);
    }
    if rows.len() > 1 {
        text += &grid("Targets", 2, &rows);
    }
    text
}

/// Returns the last line, which names every missed target.
pub(super) fn verdict(report: &Report) -> String {
    let missed = report.targets.iter().filter(|target| !target.met);
    let missed: Vec<String> = missed
        .map(|it| format!("; missed {}: {}, target {}", it.name, measured(it), it.bound))
        .collect();
    let (samples, targets) = (report.samples.len(), report.targets.len());
    format!(
        "{samples} samples, {} of {targets} targets met{}",
        targets - missed.len(),
        missed.concat()
    )
}

/// Replaces the text between `<!-- bench NAME -->` and the next `<!-- end -->`.
pub(super) fn replace_section(page: &str, name: &str, markdown: &str) -> Result<String> {
    let (start, end) = (format!("<!-- bench {name} -->\n"), "<!-- end -->\n");
    let parts =
        page.split_once(&start).and_then(|(head, rest)| Some((head, rest.split_once(end)?)));
    let (head, (_, tail)) =
        parts.with_context(|| format!("RESULTS.md lacks {start:?} or {end:?}"))?;
    Ok(format!("{head}{start}\n{markdown}{end}{tail}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::harness::{Bound, Sample};

    #[test]
    fn numbers_keep_three_digits() {
        let numbers = [0.0, 0.01234, 1.234, 99.96, -123.4, 1_234_567.2].map(number);
        assert_eq!(numbers, ["0", "0.0123", "1.23", "100", "-123", "1,234,567"]);
    }

    #[test]
    fn a_report_has_medians_ranges_and_misses() {
        let mut report = Report::default();
        for (round, ms) in (1..).zip([3.0, 1.0, 8.0]) {
            report.add("T", round, Sample::default().label("System", "a").with("ms", ms));
        }
        report.add("T", 1, Sample::default().label("System", "b").with("ms", None));
        report.targets.push(Target::new("time", Bound::AtMost(2.0), [3.0]));
        let text = markdown(&report);
        assert!(text.contains("|---|--:|\n| a | 3 (1 to 8) |\n| b | - |\n"), "{text}");
        assert!(text.contains("| time | at most 2 | 3 | **no** |"), "{text}");
        assert_eq!(
            verdict(&report),
            "4 samples, 0 of 1 targets met; missed time: 3, target at most 2"
        );
    }

    #[test]
    fn recording_replaces_one_section() {
        let page = "<!-- bench a -->\nold\n<!-- end -->\n<!-- bench b -->\nkept\n<!-- end -->\n";
        assert_eq!(replace_section(page, "a", "new\n").expect("a"), page.replace("old", "\nnew"));
        assert!(replace_section(page, "c", "new\n").is_err());
    }
}
