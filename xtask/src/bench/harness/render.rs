//! A report as Markdown. A cell has the median of its rounds, and their range.

use super::{Report, Target, distinct, median};
use crate::bench::results::{Section, WHOLE};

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

/// Renders a table, unless the section omits all its figures.
fn table(report: &Report, title: &str, section: &Section) -> Option<String> {
    let samples = || report.samples.iter().filter(|sample| sample.table == title);
    let labels = distinct(samples().flat_map(|sample| sample.labels.keys().cloned()));
    let mut figures = distinct(samples().flat_map(|sample| sample.figures.keys().cloned()));
    figures.retain(|figure| !section.omitted.contains(&figure.as_str()));
    let mut rows = vec![[labels.clone(), figures.clone()].concat()];
    for row in report.rows(title) {
        let cells = figures.iter().map(|figure| {
            let series = report.series(title, &row, figure);
            match section.medians.contains(&figure.as_str()) {
                true => cell([median(series.values())]),
                false => cell(series.into_values()),
            }
        });
        rows.push(row.iter().map(|&label| label.to_owned()).chain(cells).collect());
    }
    // A few rows of many figures read better as columns.
    if labels.len() == 1 && rows.len() <= 4 && figures.len() > 6 {
        let column = |index: usize| rows.iter().map(|row| row[index].clone()).collect();
        rows = (0..=figures.len()).map(column).collect();
    }
    (!figures.is_empty()).then(|| grid(title, labels.len(), &rows))
}

/// Renders the command, the conditions and the tables.
fn tables(report: &Report, section: &Section) -> String {
    let mut text = format!("`{}`\n\n{}.\n\n", report.command, report.conditions.join(". "));
    let titles = distinct(report.samples.iter().map(|sample| &sample.table));
    text.extend(titles.into_iter().filter_map(|title| table(report, title, section)));
    text
}

/// Renders every figure and target.
pub(super) fn markdown(report: &Report) -> String {
    let mut text = tables(report, &WHOLE);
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

/// Renders a section of `bench/RESULTS.md`. Of the targets, it lists the missed ones.
pub(super) fn section(report: &Report, section: &Section) -> String {
    let mut text = tables(report, section);
    if section.has_ratios && !report.targets.is_empty() {
        let mut rows = vec![["Figure", "Ratio"].map(str::to_owned).to_vec()];
        rows.extend(report.targets.iter().map(|it| vec![it.name.clone(), measured(it)]));
        text += &grid("Ratios", 1, &rows);
    }
    let mut missed = vec![["Figure", "Target", "Measured"].map(str::to_owned).to_vec()];
    for target in report.targets.iter().filter(|target| !target.met) {
        missed.push(vec![target.name.clone(), target.bound.to_string(), measured(target)]);
    }
    if missed.len() > 1 {
        text += &grid("Missed targets", 2, &missed);
    }
    text.extend(report.plots.iter().map(|it| format!("![{0}](plots/{0}.svg)\n\n", it.name())));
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
    fn a_section_has_only_its_figures_and_its_missed_targets() {
        let args = ["bench", "a", "--record", "--json", "file", "--rounds", "2"].map(str::to_owned);
        let command = crate::bench::harness::command(args.into_iter());
        let conditions = vec!["Linux".to_owned(), "Quorate".to_owned()];
        let mut report = Report { command, conditions, ..Report::default() };
        for (round, value) in (1..).zip([1.0, 3.0]) {
            let sample = Sample::default().label("System", "a").with("Failed", 0.0);
            report.add("Failures", round, sample.clone());
            report.add("T", round, sample.with("ms", value).with("MiB", value));
        }
        report.targets.push(Target::new("a / b", Bound::AtMost(4.0), [3.0]));
        let mut shown = WHOLE;
        (shown.omitted, shown.medians) = (&["Failed"], &["MiB"]);
        let expected = "`cargo xtask bench a --rounds 2`\n\nLinux. Quorate.\n\n### T\n\n\
            | System | ms | MiB |\n|---|--:|--:|\n| a | 2 (1 to 3) | 2 |\n\n";
        assert_eq!(section(&report, &shown), expected);
        shown.has_ratios = true;
        assert!(section(&report, &shown).ends_with("|---|--:|\n| a / b | 3 |\n\n"));

        report.targets.push(Target::new("slow", Bound::AtMost(2.0), [3.0]));
        report.targets.push(Target::new("absent", Bound::AtLeast(1.0), []));
        let missed = "### Missed targets\n\n| Figure | Target | Measured |\n|---|---|--:|\n\
            | slow | at most 2 | 3 |\n| absent | at least 1 | not measured |\n\n";
        assert!(section(&report, &shown).ends_with(missed));
    }
}
