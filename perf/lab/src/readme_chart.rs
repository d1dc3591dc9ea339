//! The README's chart: a pair of bars for each of a few headline figures.

use std::fmt::Write as _;

use reeve_bench::report::number::number;

use crate::lab::Product;
use crate::results::Run;
use crate::table;

/// The benchmark, the figure, and its title in the chart.
#[rustfmt::skip]
const PANELS: [(&str, &str, &str); 4] = [
    ("sustained", "1,000 clients, with compaction: puts/s", "Durable puts per second, 1,000 clients"),
    ("gets", "1,000 clients: linearizable gets/s", "Linearizable gets per second, 1,000 clients"),
    ("full", "100,000 pods, full rate: writes/s", "Kubernetes writes per second, 100,000 pods"),
    ("steady", "100,000 pods, 500 writes/s: database size, MB", "Size of 100,000 pods, MB (less is better)"),
];

/// The colours of `reeve-bench`.
const BARS: [(Product, &str); 2] = [(Product::Etcd, "#ff7f0e"), (Product::Reeve, "#1f77b4")];

const PANEL_WIDTH: usize = 430;
const PANEL_HEIGHT: usize = 96;
const LONGEST_BAR: f64 = 280.0;

/// Each panel has its own scale, which starts at zero. A figure that either server lacks has no panel.
pub(crate) fn svg(run: &Run, conditions: &str) -> String {
    let panels = Vec::from_iter(PANELS.iter().filter_map(|(benchmark, figure, title)| {
        let rows = table::rows(&run.measurements, benchmark);
        let row = rows.iter().find(|row| row.name == *figure)?;
        Some((title, [row.median(BARS[0].0)?, row.median(BARS[1].0)?]))
    }));

    let (width, height) = (
        2 * PANEL_WIDTH,
        panels.len().div_ceil(2) * PANEL_HEIGHT + 36,
    );
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}' \
         font-family='sans-serif' font-size='14'>\n<rect width='{width}' height='{height}' fill='white'/>\n"
    );

    for (index, (title, values)) in panels.iter().enumerate() {
        let (left, top) = (16 + index % 2 * PANEL_WIDTH, 26 + index / 2 * PANEL_HEIGHT);
        let _ = writeln!(
            svg,
            "<text x='{left}' y='{top}' font-weight='bold'>{title}</text>"
        );

        for (line, ((product, colour), value)) in BARS.iter().zip(values).enumerate() {
            let (x, y) = (left + 52, top + 12 + 26 * line);
            let length = (LONGEST_BAR * value / values[0].max(values[1])).round() as usize;
            let (baseline, end, label) = (y + 15, x + length + 6, number(*value));
            let _ = writeln!(
                svg,
                "<text x='{left}' y='{baseline}'>{product}</text>\
                 <rect x='{x}' y='{y}' width='{length}' height='20' fill='{colour}'/>\
                 <text x='{end}' y='{baseline}'>{label}</text>"
            );
        }
    }

    let baseline = height - 14;
    svg + &format!(
        "<text x='16' y='{baseline}' font-size='12' fill='#555555'>{conditions}</text>\n</svg>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{higher, tests::run_of};

    #[test]
    fn bars_are_to_scale_and_a_failed_benchmark_has_none() {
        let measured = |panel: usize, product, rate| {
            (
                PANELS[panel].0,
                product,
                1,
                vec![higher(PANELS[panel].1, rate)],
            )
        };
        let run = run_of(vec![
            measured(0, Product::Etcd, 1_000.0),
            measured(0, Product::Reeve, 4_000.0),
            ("gets", Product::Etcd, 1, vec![]),
            measured(1, Product::Reeve, 9_000.0),
        ]);

        let svg = svg(&run, "conditions");
        let parts = [
            "Durable puts",
            "width='70'",
            "1,000<",
            "width='280'",
            "4,000<",
            "conditions",
        ];
        assert!(parts.map(|part| svg.find(part).expect(part)).is_sorted());
        assert!(!svg.contains("gets"));
    }
}
