//! Tables of results: one row per figure, one column per product, and Reeve's ratios to etcd, the baseline and the floor.

use std::collections::{BTreeMap, BTreeSet};

use reeve_bench::figures::median;
use reeve_bench::report::number::{number, spread};

use crate::lab::Product;
use crate::results::{Better, Measurement, Value};

/// Which cells show the range of their rounds.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Ranges {
    /// A ratio's range is that of the ratios within each round.
    All,
    OfFigures,
    None,
}

/// One figure of all products.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) name: String,
    better: Better,
    /// By product, and then by round.
    values: BTreeMap<Product, BTreeMap<u32, Value>>,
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
            rounds.insert(measurement.round, figure.value.clone());
        }
    }

    // A measurement that failed as a whole has no figures, and an empty cell would hide that.
    let failures = measurements
        .iter()
        .filter(|one| one.benchmark == benchmark && one.error.is_some());
    for failure in failures {
        for row in &mut rows {
            let rounds = row.values.entry(failure.product).or_default();
            rounds.insert(failure.round, Value::Failed("failed".to_owned()));
        }
    }
    rows
}

/// Counts such as round trips are exact, so they get no decimals that suggest a measured value.
fn figure(value: f64) -> String {
    if value < 100.0 && (value * 2.0).fract() == 0.0 {
        value.to_string()
    } else {
        number(value)
    }
}

impl Row {
    fn rounds(&self, product: Product) -> impl Iterator<Item = &Value> {
        self.values
            .get(&product)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// The median of the rounds that have a number.
    pub(crate) fn median(&self, product: Product) -> Option<f64> {
        median(self.rounds(product).filter_map(Value::number).collect())
    }

    /// The number of rounds that have a number, and the number of all rounds.
    pub(crate) fn successes(&self, product: Product) -> (usize, usize) {
        (
            self.rounds(product).filter_map(Value::number).count(),
            self.rounds(product).count(),
        )
    }

    fn cell(&self, product: Product, ranges: Ranges) -> String {
        let Some(middle) = self.median(product) else {
            return self
                .rounds(product)
                .next()
                .map(Value::to_string)
                .unwrap_or_default();
        };
        let mut numbers = Vec::from_iter(self.rounds(product).filter_map(Value::number));
        numbers.sort_by(f64::total_cmp);

        let mut cell = figure(middle);
        if let [min, .., max] = numbers[..]
            && figure(min) != figure(max)
            && ranges != Ranges::None
        {
            cell += &format!(" ({} to {})", figure(min), figure(max));
        }

        let rounds = self.rounds(product).count();
        if numbers.len() < rounds {
            cell += &format!(", failed in {} of {rounds} rounds", rounds - numbers.len());
        }
        cell
    }

    /// Reeve's ratio to `other` in each round that measured both, in ascending order.
    fn ratios(&self, other: Product) -> Vec<f64> {
        let rounds = self.values.get(&Product::Reeve).into_iter().flatten();
        let ratios = rounds.filter_map(|(round, reeve)| {
            Some(reeve.number()? / self.values.get(&other)?.get(round)?.number()?)
        });
        let mut ratios: Vec<f64> = ratios.filter(|ratio| ratio.is_finite()).collect();
        ratios.sort_by(f64::total_cmp);
        ratios
    }

    /// Reeve's median divided by that of `other`, so that a reader can check it from the two columns.
    pub(crate) fn ratio(&self, other: Product) -> Option<f64> {
        let ratio = self.median(Product::Reeve)? / self.median(other)?;
        ratio.is_finite().then_some(ratio)
    }

    fn ratio_cell(&self, other: Product, ranges: Ranges) -> String {
        // Such a ratio would suggest a winner. The ratio to the baseline still shows a change.
        if self.better == Better::Neither && other != Product::Baseline {
            return String::new();
        }
        let middle = self.ratio(other).map(number).unwrap_or_default();
        match self.ratios(other)[..] {
            [min, .., max] if ranges == Ranges::All => format!("{middle} ({})", spread(min, max)),
            _ => middle,
        }
    }

    /// Whether etcd's median is better than Reeve's, or `None` if the row does not rank the two.
    pub(crate) fn etcd_wins(&self) -> Option<bool> {
        let products = [Product::Etcd, Product::Reeve];
        let is_measured = products
            .iter()
            .all(|product| self.values.contains_key(product));
        match (products.map(|product| self.median(product)), self.better) {
            _ if !is_measured => None,
            (_, Better::Neither) | ([None, None], _) => None,
            ([Some(etcd), Some(reeve)], Better::Lower) => Some(etcd < reeve),
            ([Some(etcd), Some(reeve)], Better::Higher) => Some(etcd > reeve),
            // A server that failed loses.
            ([etcd, _], _) => Some(etcd.is_some()),
        }
    }
}

/// A Markdown table without a final newline. It has only the columns that hold a value.
pub(crate) fn markdown(rows: &[Row], ranges: Ranges) -> String {
    let products = BTreeSet::from_iter(rows.iter().flat_map(|row| row.values.keys().copied()));
    let mut others = vec![Product::Etcd, Product::Baseline, Product::Floor];
    others.retain(|other| {
        rows.iter()
            .any(|row| !row.ratio_cell(*other, ranges).is_empty())
    });
    let mut headings = Vec::from_iter(products.iter().map(ToString::to_string));
    headings.extend(others.iter().map(|other| format!("Reeve / {other}")));
    let rule = "---:|".repeat(headings.len());
    let mut text = format!("| | {} |\n|---|{rule}", headings.join(" | "));
    for row in rows {
        let mut cells = Vec::from_iter(products.iter().map(|product| row.cell(*product, ranges)));
        cells.extend(others.iter().map(|other| row.ratio_cell(*other, ranges)));
        text += &format!("\n| {} | {} |", row.name, cells.join(" | "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Figure, higher, lower, tests::run_of};
    use Product::{Etcd, Reeve};

    #[test]
    fn a_ratio_divides_the_medians_and_its_range_pairs_the_values_of_one_round() {
        let run = run_of(vec![
            ("puts", Etcd, 1, vec![]),
            ("puts", Reeve, 1, vec![lower("CPU", 60.0)]),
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
            | CPU | 150 (100 to 200), failed in 1 of 3 rounds | 60 (10 to 100) | 0.40 (0.10 to 0.50) |\n\
            | RSS | 4, failed in 1 of 2 rounds | 1 | 0.25 |";
        let table = |ranges| markdown(&rows(&run.measurements, "puts"), ranges);
        assert_eq!(table(Ranges::All), expected);
        assert!(table(Ranges::OfFigures).contains("| 60 (10 to 100) | 0.40 |"));
        assert!(table(Ranges::None).contains("| 60 | 0.40 |"));
    }

    #[test]
    fn a_failure_is_saved_and_shown_as_text_and_loses() {
        let failed = Figure::failed("gets/s", Better::Higher, "did not start");
        let failed = serde_json::from_str(&serde_json::to_string(&failed).unwrap()).unwrap();
        let run = run_of(vec![
            ("gets", Etcd, 1, vec![failed]),
            ("gets", Reeve, 1, vec![higher("gets/s", 3228.0)]),
        ]);

        let rows = rows(&run.measurements, "gets");
        assert!(markdown(&rows, Ranges::All).ends_with("| gets/s | did not start | 3,228 |"));
        assert_eq!(rows[0].etcd_wins(), Some(false));
    }
}
