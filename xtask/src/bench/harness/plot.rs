//! SVG plots of a report's medians.

use anyhow::Result;
use plotters::coord::Shift;
use plotters::prelude::*;

use super::{median, number};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// A label, and the rounds of its two bars.
type Pair = (String, [Vec<f64>; 2]);

const WIDTH: u32 = 720;
const FONT: (&str, u32) = ("sans-serif", 16);
const BLUE_BAR: RGBColor = RGBColor(31, 119, 180);

/// A plot, and the name of its file.
pub(in crate::bench) enum Plot {
    /// One bar for each label and value.
    Bars { name: String, title: String, bars: Vec<(String, f64)> },
    /// Two bars of seconds for each label. `series` names the bars.
    Pairs { name: String, title: String, series: [String; 2], pairs: Vec<Pair> },
}

impl Plot {
    pub(super) fn name(&self) -> &str {
        let (Plot::Bars { name, .. } | Plot::Pairs { name, .. }) = self;
        name
    }

    pub(super) fn svg(&self) -> Result<String> {
        let (title, height) = match self {
            Plot::Bars { title, bars, .. } => (title, 30 * bars.len()),
            Plot::Pairs { title, pairs, .. } => (title, 72 * pairs.len()),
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
        chart.draw_series([Rectangle::new([(0.0, top), (*value, bottom)], BLUE_BAR.filled())])?;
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
        for (side, color) in [RGBColor(160, 160, 160), BLUE_BAR].into_iter().enumerate() {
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
