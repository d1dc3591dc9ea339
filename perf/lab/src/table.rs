//! Tables of results: one row per figure, one column per product, and Reeve's ratios to etcd and to the baseline.

use std::collections::{BTreeMap, BTreeSet};

use reeve_bench::compare::median;
use reeve_bench::report::number::{number, spread};

use crate::lab::Product;
use crate::results::{Better, Measurement};

/// One figure of all products.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) name: String,
    better: Better,
    /// By product, and then by round.
    values: BTreeMap<Product, BTreeMap<u32, f64>>,
}

/// The figures of one benchmark, in the order of their measurement.
pub(crate) fn rows(measurements: &[Measurement], benchmark: &str) -> Vec<Row> {
    let mut rows: Vec<Row> = Vec::new();
    for measurement in measurements.iter().filter(|one| one.benchmark == benchmark) {
        for figure in &measurement.figures {
            let index = rows.iter().position(|row| row.name == figure.name);
            let index = index.unwrap_or_else(|| {
                rows.push(Row {
                    name: figure.name.clone(),
                    better: figure.better,
                    values: BTreeMap::new(),
                });
                rows.len() - 1
            });
            let product = figure.product.unwrap_or(measurement.product);
            let rounds = rows[index].values.entry(product).or_default();
            rounds.insert(measurement.round, figure.value);
        }
    }
    rows
}

impl Row {
    fn median(&self, product: Product) -> Option<f64> {
        median(self.values.get(&product)?.values().copied().collect())
    }

    /// Reeve's ratio to `other` in each round that measured both, in ascending order.
    fn ratios(&self, other: Product) -> Vec<f64> {
        let rounds = self.values.get(&Product::Reeve).into_iter().flatten();
        let ratios =
            rounds.filter_map(|(round, reeve)| Some(reeve / self.values.get(&other)?.get(round)?));
        let mut ratios: Vec<f64> = ratios.filter(|ratio| ratio.is_finite()).collect();
        ratios.sort_by(f64::total_cmp);
        ratios
    }

    /// The median of those ratios, and their range if there are several.
    fn ratio_cell(&self, other: Product) -> String {
        // Such a ratio would suggest a winner. The ratio to the baseline still shows a change.
        if self.better == Better::Neither && other == Product::Etcd {
            return String::new();
        }
        let ratios = self.ratios(other);
        let middle = median(ratios.clone()).map(number).unwrap_or_default();
        match ratios[..] {
            [min, .., max] => format!("{middle} ({})", spread(min, max)),
            _ => middle,
        }
    }

    /// Whether etcd's median is better than Reeve's, or `None` if the row does not rank the two.
    pub(crate) fn etcd_wins(&self) -> Option<bool> {
        let (etcd, reeve) = (self.median(Product::Etcd)?, self.median(Product::Reeve)?);
        match self.better {
            Better::Lower => Some(etcd < reeve),
            Better::Higher => Some(etcd > reeve),
            Better::Neither => None,
        }
    }
}

/// A Markdown table without a final newline. It has only the columns that hold a value.
pub(crate) fn markdown(rows: &[Row]) -> String {
    let products = BTreeSet::from_iter(rows.iter().flat_map(|row| row.values.keys().copied()));
    let mut others = vec![Product::Etcd, Product::Baseline];
    others.retain(|other| rows.iter().any(|row| !row.ratios(*other).is_empty()));
    let mut headings = Vec::from_iter(products.iter().map(ToString::to_string));
    headings.extend(others.iter().map(|other| format!("Reeve / {other}")));
    let rule = "---:|".repeat(headings.len());
    let mut text = format!("| | {} |\n|---|{rule}", headings.join(" | "));
    for row in rows {
        let medians = products.iter().map(|product| row.median(*product));
        let mut cells =
            Vec::from_iter(medians.map(|median| median.map(number).unwrap_or_default()));
        cells.extend(others.iter().map(|other| row.ratio_cell(*other)));
        text += &format!("\n| {} | {} |", row.name, cells.join(" | "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{lower, tests::run_of};
    use Product::{Etcd, Reeve};

    #[test]
    fn ratios_pair_the_values_of_one_round_and_one_round_has_no_range() {
        let run = run_of(vec![
            ("puts", Etcd, 1, vec![]),
            ("puts", Reeve, 1, vec![lower("CPU", 80.0)]),
            ("puts", Reeve, 2, vec![lower("CPU", 10.0)]),
            ("puts", Etcd, 2, vec![lower("CPU", 100.0)]),
            (
                "puts",
                Etcd,
                3,
                vec![lower("CPU", 200.0), lower("RSS", 4.0)],
            ),
            (
                "puts",
                Reeve,
                3,
                vec![lower("CPU", 100.0), lower("RSS", 1.0)],
            ),
        ]);
        let expected = "| | etcd | Reeve | Reeve / etcd |\n|---|---:|---:|---:|\n\
            | CPU | 150 | 80.0 | 0.30 (0.10 to 0.50) |\n| RSS | 4.00 | 1.00 | 0.25 |";
        assert_eq!(markdown(&rows(&run.measurements, "puts")), expected);
    }
}
