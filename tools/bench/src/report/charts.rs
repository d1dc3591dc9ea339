//! Charts as SVG text, for embedding in a page.

use plotters::coord::ranged1d::{
    AsRangedCoord, DefaultFormatting, KeyPointHint, Ranged, ValueFormatter,
};
use plotters::coord::types::RangedCoordf64;
use plotters::element::DashedPathElement;
use plotters::prelude::*;

use super::html::escape;
use crate::metrics::product;

const SIZE: (u32, u32) = (960, 320);
const FONT: &str = "sans-serif";
const COLOURS: [RGBColor; 9] = [
    RGBColor(31, 119, 180),
    RGBColor(214, 39, 40),
    RGBColor(44, 160, 44),
    RGBColor(148, 103, 189),
    RGBColor(255, 127, 14),
    RGBColor(80, 80, 80),
    RGBColor(23, 190, 207),
    RGBColor(188, 143, 34),
    RGBColor(227, 119, 194),
];

const NAMESPACE: &str = " xmlns=\"http://www.w3.org/2000/svg\"";
const REEVE: RGBColor = COLOURS[0];
const ETCD: RGBColor = COLOURS[4];

/// The colour of the server `names[index]`. A product has the same one in every report, unless it is compared with itself.
pub(crate) fn server_colour(names: &[String], index: usize) -> RGBColor {
    match product(&names[index]) {
        own if index > 0 && own == product(&names[0]) => COLOURS[3],
        "Reeve" => REEVE,
        "etcd" => ETCD,
        _ => COLOURS[5],
    }
}

/// How a line is drawn.
#[derive(Clone, Copy)]
pub(crate) struct Pen {
    pub(crate) colour: RGBColor,
    /// The length of a dash in pixels, or `None` for a solid line.
    pub(crate) dash: Option<u32>,
}

/// A named line.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    /// Name in the legend.
    pub(crate) name: String,
    /// Points in ascending x order. On a logarithmic axis, points with y = 0 leave a gap in the line.
    pub(crate) points: Vec<(f64, f64)>,
}

/// How the axes are drawn.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Axes<'a> {
    /// Label of the x axis.
    pub(crate) x: &'a str,
    /// Label of the y axis.
    pub(crate) y: &'a str,
    /// Whether the y axis is logarithmic.
    pub(crate) log_y: bool,
    /// Positions of the vertical grid lines; chosen automatically if empty.
    pub(crate) x_marks: &'a [f64],
    /// Formats x values.
    pub(crate) x_text: fn(&f64) -> String,
    /// Formats y values.
    pub(crate) y_text: fn(&f64) -> String,
}

/// A line chart; empty text when there is nothing to draw.
#[must_use]
pub(crate) fn lines(title: &str, axes: &Axes<'_>, lines: &[Line]) -> String {
    let pen = |index: usize| Pen {
        colour: COLOURS[index % COLOURS.len()],
        dash: None,
    };
    draw_lines(title, axes, lines, &pen)
}

/// A chart with one line per server, which has the server's name.
pub(crate) fn server_lines(title: &str, axes: &Axes<'_>, lines: &[Line]) -> String {
    let names = Vec::from_iter(lines.iter().map(|line| line.name.clone()));
    let pen = |index| Pen {
        colour: server_colour(&names, index),
        dash: None,
    };
    draw_lines(title, axes, lines, &pen)
}

/// An SVG file with a chart, and lines of text below it.
pub(crate) fn standalone(chart: &str, captions: &[String]) -> String {
    let (width, mut y) = SIZE;
    let mut body = chart.to_owned();
    for caption in captions {
        y += 16;
        body += &format!(
            "<text x='16' y='{y}' font-family='{FONT}' font-size='11'>{}</text>\n",
            escape(caption)
        );
    }
    let height = y + 10;
    format!(
        "<svg{NAMESPACE} width='{width}' height='{height}' viewBox='0 0 {width} {height}'><rect width='100%' height='100%' fill='white'/>\n{body}</svg>\n"
    )
}

/// Like [`lines`]; `pen` gets the index of a line.
pub(crate) fn draw_lines(
    title: &str,
    axes: &Axes<'_>,
    lines: &[Line],
    pen: &dyn Fn(usize) -> Pen,
) -> String {
    let points = || lines.iter().flat_map(|line| line.points.iter());
    let positive = |value: f64| !axes.log_y || value > 0.0;
    let ys = || points().map(|(_, y)| *y).filter(|y| positive(*y));
    let x_min = points().map(|(x, _)| *x).fold(f64::INFINITY, f64::min);
    let x_max = points().map(|(x, _)| *x).fold(f64::NEG_INFINITY, f64::max);
    let y_min = ys().fold(f64::INFINITY, f64::min);
    let y_max = ys().fold(f64::NEG_INFINITY, f64::max);
    if !(x_min.is_finite() && y_max.is_finite()) {
        return String::new();
    }
    let x_range = x_min..x_max.max(x_min + 1e-9);
    let mut marks: Vec<f64> = axes.x_marks.to_vec();
    marks.retain(|x| x_range.contains(x));
    if axes.x_marks.is_empty() {
        marks = RangedCoordf64::from(x_range.clone()).key_points(12);
    }
    let x_range = TickedAxis {
        range: x_range.into(),
        marks,
    };

    let mut svg = String::new();
    let drawn = {
        let root = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        if axes.log_y {
            // Only powers of ten get a label, so the range extends to the next ones.
            let [low, high] = [y_min.log10().floor(), y_max.log10().floor() + 1.0];
            let range = (10f64.powf(low) * 0.9)..(10f64.powf(high) * 1.1);
            draw(&root, title, axes, lines, pen, x_range, range.log_scale())
        } else {
            draw(
                &root,
                title,
                axes,
                lines,
                pen,
                x_range,
                0.0..(y_max * 1.1).max(1e-9),
            )
        }
    };
    match drawn {
        // The namespace is not needed inside HTML, and it looks like an external address.
        Some(()) => svg.replace(NAMESPACE, ""),
        None => String::new(),
    }
}

/// An axis range with explicit grid line positions.
struct TickedAxis {
    range: RangedCoordf64,
    marks: Vec<f64>,
}

impl Ranged for TickedAxis {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        self.range.map(value, limit)
    }

    fn key_points<Hint: KeyPointHint>(&self, _: Hint) -> Vec<f64> {
        self.marks.clone()
    }

    fn range(&self) -> std::ops::Range<f64> {
        self.range.range()
    }
}

fn draw<Y>(
    root: &DrawingArea<SVGBackend<'_>, plotters::coord::Shift>,
    title: &str,
    axes: &Axes<'_>,
    lines: &[Line],
    pen: &dyn Fn(usize) -> Pen,
    x_range: TickedAxis,
    y_range: Y,
) -> Option<()>
where
    Y: AsRangedCoord<Value = f64>,
    Y::CoordDescType: ValueFormatter<f64>,
{
    // The legend is beside the chart, where it hides no line.
    let longest_name = lines.iter().map(|line| line.name.len()).max()?;
    let legend_width = 64 + 7 * longest_name.clamp(8, 40) as i32;
    root.fill(&WHITE).ok()?;
    let mut chart = ChartBuilder::on(root)
        .caption(title, (FONT, 18))
        .margin(8)
        .margin_right(legend_width)
        .x_label_area_size(40)
        .y_label_area_size(96)
        .build_cartesian_2d(x_range, y_range)
        .ok()?;
    chart
        .configure_mesh()
        .x_desc(axes.x)
        .y_desc(axes.y)
        .x_label_formatter(&axes.x_text)
        .y_label_formatter(&axes.y_text)
        .x_labels(12)
        .y_labels(7)
        .light_line_style(TRANSPARENT)
        .bold_line_style(BLACK.mix(0.12))
        .label_style((FONT, 15))
        .draw()
        .ok()?;

    for (index, line) in lines.iter().enumerate() {
        let Pen { colour, dash } = pen(index);
        let style = colour.stroke_width(2);
        let stroke = |pixels: Vec<(i32, i32)>| match dash {
            Some(length) => root.draw(&DashedPathElement::new(pixels, length, 4, style)),
            None => root.draw(&PathElement::new(pixels, style)),
        };

        for piece in line.points.split(|(_, y)| axes.log_y && *y <= 0.0) {
            let pixels = Vec::from_iter(piece.iter().map(|point| chart.backend_coord(point)));
            // Dots show which points were measured, and a single point has no line.
            for pixel in pixels
                .iter()
                .filter(|_| piece.len() == 1 || line.points.len() <= 16)
            {
                root.draw(&Circle::new(*pixel, 3, colour.filled())).ok()?;
            }
            stroke(pixels).ok()?;
        }

        let x = SIZE.0 as i32 - legend_width + 16;
        let y = 44 + 18 * index as i32;
        stroke(vec![(x, y), (x + 30, y)]).ok()?;
        root.draw(&Text::new(line.name.as_str(), (x + 36, y - 5), (FONT, 15)))
            .ok()?;
    }
    root.present().ok()
}
