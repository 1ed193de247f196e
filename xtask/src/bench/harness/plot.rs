//! SVG plots of a report's medians.

use anyhow::Result;
use plotters::coord::Shift;
use plotters::prelude::*;

use super::{Report, median, number};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// A label, and the rounds of its two bars.
type Pair = (String, [Vec<f64>; 2]);

const WIDTH: u32 = 720;
const FONT: (&str, u32) = ("sans-serif", 16);
const COLORS: [RGBColor; 4] =
    [RGBColor(31, 119, 180), RGBColor(214, 95, 0), RGBColor(44, 140, 44), BLACK];

/// A plot, and the name of its file.
pub(in crate::bench) enum Plot {
    /// One bar for each label and value.
    Bars { name: String, title: String, bars: Vec<(String, f64)> },
    /// Two bars of seconds for each label. `series` names the bars.
    Pairs { name: String, title: String, series: [String; 2], pairs: Vec<Pair> },
    /// Figures over the rows of a table, which are evenly spaced. Each panel lists its figures.
    Lines { name: String, table: String, panels: Vec<Vec<&'static str>> },
}

impl Plot {
    pub(in crate::bench) fn lines(name: &str, table: &str, panels: &[&[&'static str]]) -> Plot {
        let panels = panels.iter().map(|figures| figures.to_vec()).collect();
        Plot::Lines { name: name.to_owned(), table: table.to_owned(), panels }
    }

    pub(super) fn name(&self) -> &str {
        let (Plot::Bars { name, .. } | Plot::Pairs { name, .. } | Plot::Lines { name, .. }) = self;
        name
    }

    pub(super) fn svg(&self, report: &Report) -> Result<String> {
        let (title, height) = match self {
            Plot::Bars { title, bars, .. } => (title, 30 * bars.len()),
            Plot::Pairs { title, pairs, .. } => (title, 72 * pairs.len()),
            Plot::Lines { table, panels, .. } => (table, 220 * panels.len()),
        };
        let mut svg = String::new();
        {
            let size = (WIDTH, u32::try_from(height)? + 40);
            let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
            root.fill(&WHITE)?;
            let area = root.titled(title, ("sans-serif", 20))?;
            match self {
                Plot::Bars { bars, .. } => draw_bars(&area, bars)?,
                Plot::Pairs { series, pairs, .. } => draw_pairs(&area, series, pairs)?,
                Plot::Lines { table, panels, .. } => {
                    for (area, figures) in area.split_evenly((panels.len(), 1)).iter().zip(panels) {
                        draw_lines(area, report, table, figures)?;
                    }
                }
            }
            root.present()?;
        }
        Ok(svg)
    }
}

fn draw_bars(area: &Area<'_>, bars: &[(String, f64)]) -> Result<()> {
    let most = bars.iter().map(|(_, value)| *value).fold(1.0, f64::max);
    let mut chart = ChartBuilder::on(area)
        .margin(10)
        .build_cartesian_2d(-0.7 * most..1.15 * most, bars.len() as f64..0.0)?;
    for (index, (label, value)) in bars.iter().enumerate() {
        let (top, bottom) = (index as f64 + 0.15, index as f64 + 0.85);
        chart.draw_series([Rectangle::new([(0.0, top), (*value, bottom)], COLORS[0].filled())])?;
        let texts = [(label.clone(), -0.7 * most), (number(*value), value + 0.01 * most)];
        chart.draw_series(texts.map(|(text, x)| Text::new(text, (x, top + 0.1), FONT)))?;
    }
    Ok(())
}

fn draw_pairs(area: &Area<'_>, series: &[String; 2], pairs: &[Pair]) -> Result<()> {
    let most = pairs.iter().flat_map(|(_, values)| values).map(median).fold(1e-3, f64::max);
    let mut chart = ChartBuilder::on(area)
        .margin(10)
        .build_cartesian_2d(0.0..1.4 * most, pairs.len() as f64..0.0)?;
    for (index, (label, values)) in pairs.iter().enumerate() {
        let font = FontDesc::from(FONT).style(FontStyle::Bold);
        chart.draw_series([Text::new(label.clone(), (0.0, index as f64 + 0.08), font)])?;
        for (side, color) in [RGBColor(160, 160, 160), COLORS[0]].into_iter().enumerate() {
            let (top, end) = (index as f64 + 0.32 + 0.29 * side as f64, median(&values[side]));
            let min = values[side].iter().copied().fold(end, f64::min);
            let max = values[side].iter().copied().fold(end, f64::max);
            let text = format!("{end:.2} s ({min:.1} to {max:.1}), {}", series[side]);
            chart.draw_series([Rectangle::new([(0.0, top), (end, top + 0.26)], color.filled())])?;
            chart.draw_series([Text::new(text, (end + 0.012 * most, top + 0.05), FONT)])?;
        }
    }
    Ok(())
}

fn draw_lines(area: &Area<'_>, report: &Report, table: &str, figures: &[&str]) -> Result<()> {
    let rows = report.rows(table);
    let line = |figure: &&str| -> Vec<(usize, f64)> {
        let medians = rows.iter().map(|row| median(report.series(table, row, figure).values()));
        medians.enumerate().filter(|(_, y)| y.is_finite()).collect()
    };
    let lines: Vec<_> = figures.iter().map(line).collect();
    let most = lines.iter().flatten().map(|(_, y)| *y).fold(1e-3, f64::max);
    let sample = report.samples.iter().find(|sample| sample.table == table);
    let mut chart = ChartBuilder::on(area)
        .margin(10)
        .margin_right(40)
        .x_label_area_size(40)
        .y_label_area_size(70)
        .build_cartesian_2d(0..rows.len().max(2) - 1, 0.0..1.1 * most)?;
    chart
        .configure_mesh()
        .max_light_lines(1)
        .light_line_style(TRANSPARENT)
        .label_style(FONT)
        .y_labels(5)
        .x_desc(sample.and_then(|sample| sample.labels.keys().next()).map_or("", String::as_str))
        .x_label_formatter(&|x| rows.get(*x).map(|row| row.join(", ")).unwrap_or_default())
        .y_label_formatter(&|y| number(*y))
        .draw()?;
    for ((figure, line), color) in figures.iter().zip(lines).zip(COLORS.into_iter().cycle()) {
        chart
            .draw_series(LineSeries::new(line, color.filled().stroke_width(2)).point_size(3))?
            .label(*figure)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2)));
    }
    let mut legend = chart.configure_series_labels();
    legend.background_style(WHITE.mix(0.8));
    Ok(legend.position(SeriesLabelPosition::LowerRight).label_font(FONT).draw()?)
}
