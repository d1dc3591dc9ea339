//! Sizes of keys and values: fixed, or drawn from a distribution.

use std::str::FromStr;

/// A distribution of sizes in bytes.
#[derive(Debug, Clone, PartialEq)]
pub enum Sizes {
    /// A constant size.
    Fixed(usize),
    /// Uniformly distributed between two inclusive bounds.
    Uniform(usize, usize),
    /// Sizes with weights.
    Weighted(Vec<(usize, f64)>),
    /// Exponentially distributed around a mean, at least 1, at most 16 times the mean.
    Exponential(usize),
}

/// Maximum size. By default a server rejects requests over 1.5 MiB anyway.
const MAX_BYTES: usize = 64 << 20;

impl Sizes {
    /// Draws a size.
    pub fn draw(&self, random: &mut fastrand::Rng) -> usize {
        match self {
            Self::Fixed(size) => *size,
            Self::Uniform(from, to) => random.usize(*from..=*to),
            Self::Weighted(sizes) => {
                let total: f64 = sizes.iter().map(|(_, weight)| weight).sum();
                let mut at = random.f64() * total;
                for (size, weight) in sizes {
                    at -= weight;
                    if at < 0.0 {
                        return *size;
                    }
                }
                sizes.last().map_or(0, |(size, _)| *size)
            }
            Self::Exponential(mean) => {
                let drawn = -(1.0 - random.f64()).ln() * *mean as f64;
                (drawn as usize).clamp(1, mean * 16)
            }
        }
    }

    /// The minimum possible size.
    #[must_use]
    pub(crate) fn smallest(&self) -> usize {
        match self {
            Self::Fixed(size) | Self::Uniform(size, _) => *size,
            Self::Weighted(sizes) => sizes.iter().map(|(size, _)| *size).min().unwrap_or(0),
            Self::Exponential(_) => 1,
        }
    }

    /// The maximum possible size.
    #[must_use]
    pub fn largest(&self) -> usize {
        match self {
            Self::Fixed(size) | Self::Uniform(_, size) => *size,
            Self::Weighted(sizes) => sizes.iter().map(|(size, _)| *size).max().unwrap_or(0),
            Self::Exponential(mean) => mean * 16,
        }
    }
}

/// Parses a number of bytes with an optional unit.
pub(crate) fn parse_size(text: &str) -> Result<usize, String> {
    let invalid = || {
        format!(
            "{text:?} is not a size: use 256, 64..1024, 64:50,1024:50 or exp:1024, in bytes or with kB, KiB, MB or MiB"
        )
    };
    let (digits, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = match unit.trim().to_ascii_lowercase().as_str() {
        // In 1.024, the dot may separate thousands.
        "" | "b" if !digits.contains('.') => 1,
        "k" | "kb" => 1_000,
        "ki" | "kib" => 1 << 10,
        "m" | "mb" => 1_000_000,
        "mi" | "mib" => 1 << 20,
        _ => return Err(invalid()),
    };

    let number = digits
        .trim()
        .parse::<f64>()
        .ok()
        .filter(|number| *number >= 0.0);
    let size = (number.ok_or_else(invalid)? * f64::from(factor)).round() as usize;
    if size > MAX_BYTES {
        return Err(format!("size {size} is above {MAX_BYTES}"));
    }
    Ok(size)
}

impl FromStr for Sizes {
    type Err = String;

    /// Reads `256`, `64..1024`, `64:50,1024:30,65536:20` (size:weight), or `exp:1024`. Each size may have a unit, as in `4KiB`.
    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(mean) = text.strip_prefix("exp:") {
            return Ok(Self::Exponential(parse_size(mean)?.max(1)));
        }
        if let Some((from, to)) = text.split_once("..") {
            let (from, to) = (parse_size(from)?, parse_size(to)?);
            if from > to {
                return Err(format!("{text:?}: the first size is above the second"));
            }
            return Ok(Self::Uniform(from, to));
        }
        if !text.contains(':') {
            return parse_size(text).map(Self::Fixed);
        }
        let mut sizes = Vec::new();
        for part in text.split(',') {
            let (bytes, weight) = part
                .split_once(':')
                .ok_or("weighted sizes are SIZE:WEIGHT,...")?;
            let weight: f64 = weight
                .trim()
                .parse()
                .map_err(|_| format!("{weight:?} is not a weight"))?;
            if !(weight > 0.0 && weight.is_finite()) {
                return Err(format!("weight {weight} is not above zero"));
            }
            sizes.push((parse_size(bytes)?, weight));
        }
        Ok(Self::Weighted(sizes))
    }
}

/// A pool of random bytes. Values are slices of it, so producing one requires no copying.
#[derive(Debug)]
pub struct Values {
    pool: Vec<u8>,
    sizes: Sizes,
}

/// The number of distinct offsets in the pool at which a value can start.
const POSITIONS: usize = 1 << 20;

impl Values {
    /// Creates a pool for values of `sizes`. Equal seeds produce equal pools.
    #[must_use]
    pub fn new(sizes: Sizes, seed: u64) -> Self {
        let mut pool = vec![0; sizes.largest() + POSITIONS];
        fastrand::Rng::with_seed(seed).fill(&mut pool);
        Self { pool, sizes }
    }

    /// Whether a value of this length is within the bounds of the sizes.
    pub(crate) fn allows_length(&self, length: usize) -> bool {
        (self.sizes.smallest()..=self.sizes.largest()).contains(&length)
    }

    pub(crate) fn smallest(&self) -> usize {
        self.sizes.smallest()
    }

    pub(crate) fn largest(&self) -> usize {
        self.sizes.largest()
    }

    /// Draws a value.
    pub fn draw(&self, random: &mut fastrand::Rng) -> &[u8] {
        let size = self.sizes.draw(random);
        let start = random.usize(..POSITIONS);
        &self.pool[start..start + size]
    }
}
