//! Seeded input for the fuzz tests.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// `count` seeds, or `SCHEMA_FUZZ` times as many, each with its generator.
pub fn seeds(count: u64) -> impl Iterator<Item = (u64, StdRng)> {
    let factor = std::env::var("SCHEMA_FUZZ").map_or(1, |factor| factor.parse().expect("SCHEMA_FUZZ is a number"));
    (0..count * factor).map(|seed| (seed, StdRng::seed_from_u64(seed)))
}

/// `bytes` after a few random replacements, deletions and copies.
pub fn mutate(rng: &mut StdRng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..rng.random_range(1..=3) {
        let start = rng.random_range(0..=bytes.len());
        let range = start..bytes.len().min(start + rng.random_range(0..12));
        let source = rng.random_range(0..=bytes.len());
        let replacement = match rng.random_range(0..4) {
            0 => Vec::new(),
            1 => vec![0xff; range.len()],
            2 => range.clone().map(|_| rng.random()).collect(),
            _ => bytes.iter().skip(source).take(rng.random_range(1..40)).copied().collect(),
        };
        bytes.splice(range, replacement);
    }
    bytes
}
