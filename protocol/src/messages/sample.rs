//! Random messages for tests.

/// A small generator (SplitMix64): the same seed gives the same messages.
pub struct Dice(pub u64);

impl Dice {
    /// A random number, biased towards the boundary values of the integer types.
    pub fn number(&mut self) -> u64 {
        const EDGES: [u64; 8] = [0, 1, u64::MAX, i64::MAX as u64, i64::MIN as u64, i32::MAX as u64, 1 << 31, 0x7fff];
        match self.below(4) {
            0 => EDGES[self.below(EDGES.len())],
            _ => self.roll(),
        }
    }

    /// A uniformly distributed random number.
    pub fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A random number in `0..bound`. `bound` must not be 0.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.roll() % bound as u64) as usize
    }

    /// A random string that may contain non-ASCII characters. It may be empty, short, longer than
    /// the inline size, or too long for a one-byte compact length.
    pub fn text(&mut self) -> String {
        let length = [0, 1, 5, 22, 24, 130][self.below(6)];
        (0..length).map(|_| ['a', 'Z', '7', 'é', '鳥'][self.below(5)]).collect()
    }

    /// Between 0 and 1,500 random bytes.
    pub fn bytes(&mut self) -> Vec<u8> {
        let length = [0, 1, 20, 127, 1500][self.below(5)];
        (0..length).map(|_| self.roll() as u8).collect()
    }

    /// Corrupts `bytes`: changes a few, truncates them, or adds a huge count followed by many
    /// minimal elements.
    pub fn damaged(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len().max(1));
            match self.below(5) {
                0 => bytes.truncate(at),
                1 if at < bytes.len() => bytes[at] = self.roll() as u8,
                2 if at < bytes.len() => bytes[at] ^= 1 << self.below(8),
                3 => {
                    let edges: [&[u8]; 4] =
                        [&[0x7f, 0xff, 0xff, 0xff], &[0xff; 5], &[0xff, 0xff, 0xff, 0x7f], &[0x80; 6]];
                    let edge = edges[self.below(4)];
                    bytes.splice(at..bytes.len().min(at + edge.len()), edge.iter().copied());
                }
                _ => {
                    let tail = 8 << 10;
                    bytes.truncate(at);
                    // A large count in the compact or the classic form, followed by bytes of 1
                    // or 0.
                    let counts: [&[u8]; 3] = [&[0x80, 0x10], &[0, 0, 0x04, 0], &[0xff, 0x3f]];
                    bytes.extend_from_slice(counts[self.below(3)]);
                    bytes.resize(at + tail, self.below(2) as u8);
                }
            }
        }
        bytes
    }
}
