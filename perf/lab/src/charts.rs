//! Bar charts of the results. Each figure (measured value) has one bar for etcd and one for Reeve.

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};
use reeve_bench::report::number::number;

const FONT: &str = "sans-serif";
const ETCD: RGBColor = RGBColor(150, 150, 150);
const REEVE: RGBColor = RGBColor(31, 119, 180);
const WIDTH: u32 = 720;
/// Height of a figure's two bars with their gap.
const PAIR_HEIGHT: u32 = 52;
/// Height of title and legend.
const HEADER_HEIGHT: u32 = 84;
/// Length of the x axis relative to the longest bar. The extra space holds the value label.
const AXIS_SCALE: f64 = 1.38;

/// One figure for both servers. A missing value has no bar.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Bars {
    /// Label on the y axis.
    pub(crate) label: String,
    /// etcd's median.
    pub(crate) etcd: Option<f64>,
    /// Reeve's median.
    pub(crate) reeve: Option<f64>,
    /// Median of the per-round ratios of Reeve to etcd.
    pub(crate) ratio: Option<f64>,
}

/// Draws a chart as SVG text; `None` when there is nothing to draw.
pub(crate) fn bars(title: &str, all: &[Bars]) -> Option<String> {
    let values = all.iter().flat_map(|bars| [bars.etcd, bars.reeve]);
    let max = values.flatten().fold(0.0, f64::max);
    if max <= 0.0 {
        return None;
    }
    let mut svg = String::new();
    {
        let size = (WIDTH, HEADER_HEIGHT + PAIR_HEIGHT * all.len() as u32);
        let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        root.fill(&WHITE).ok()?;
        // The y axis is inverted so that the figures are listed from top to bottom.
        let mut chart = ChartBuilder::on(&root)
            .caption(title, (FONT, 18))
            .margin(10)
            .margin_top(6)
            .x_label_area_size(0)
            .y_label_area_size(230)
            .build_cartesian_2d(0.0..max * AXIS_SCALE, all.len() as f64..-0.45)
            .ok()?;
        for (index, bars) in all.iter().enumerate() {
            let top = index as f64 + 0.1;
            let ratio = bars.ratio.map(|ratio| format!(" (x {})", number(ratio)));
            let server_bars = [
                (top, bars.etcd, ETCD, None),
                (top + 0.4, bars.reeve, REEVE, ratio),
            ];
            for (top, value, colour, ratio) in server_bars {
                let Some(value) = value else { continue };
                let bar = [(0.0, top), (value, top + 0.36)];
                chart
                    .draw_series([Rectangle::new(bar, colour.filled())])
                    .ok()?;
                let style = label_style(HPos::Left);
                let shown = number(value) + &ratio.unwrap_or_default();
                let end = (value + max * 0.01, top + 0.18);
                chart.draw_series([Text::new(shown, end, style)]).ok()?;
            }
            let (x, y) = chart.backend_coord(&(0.0, index as f64 + 0.48));
            root.draw_text(&bars.label, &label_style(HPos::Right), (x - 8, y))
                .ok()?;
        }
        legend(&root)?;
        root.present().ok()?;
    }
    Some(svg)
}

fn label_style(side: HPos) -> TextStyle<'static> {
    (FONT, 13)
        .into_text_style(&(WIDTH, HEADER_HEIGHT))
        .pos(Pos::new(side, VPos::Center))
}

fn legend(root: &DrawingArea<SVGBackend<'_>, plotters::coord::Shift>) -> Option<()> {
    for (left, name, colour) in [(250, "etcd", ETCD), (330, "reeve", REEVE)] {
        let swatch = [(left, 36), (left + 16, 48)];
        root.draw(&Rectangle::new(swatch, colour.filled())).ok()?;
        root.draw_text(name, &label_style(HPos::Left), (left + 22, 42))
            .ok()?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(etcd: Option<f64>, reeve: Option<f64>) -> Bars {
        let label = "puts".to_owned();
        let ratio = etcd.zip(reeve).map(|(etcd, reeve)| reeve / etcd);
        Bars {
            label,
            etcd,
            reeve,
            ratio,
        }
    }

    #[test]
    fn every_known_value_has_a_bar() {
        let all = [pair(Some(20.0), Some(5.0)), pair(Some(7.0), None)];
        let svg = bars("CPU", &all).unwrap_or_default();
        // The rectangles are the background, three bars and two legend swatches.
        assert_eq!(svg.matches("<rect").count(), 6, "{svg}");
        for value in ["20.0", "5.00 (x 0.25)", "7.00"] {
            assert!(svg.contains(&format!("\n{value}\n")), "{value} in {svg}");
        }
    }

    #[test]
    fn no_values_produce_no_chart() {
        assert_eq!(bars("CPU", &[]), None);
        assert_eq!(bars("CPU", &[pair(None, None)]), None);
    }
}
