//! Sets of an artifact's pieces, stored as bitmaps.

const WORD_BITS: u32 = u64::BITS;

/// Some of the pieces of one artifact, by their numbers from 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PieceSet {
    words: Vec<u64>,
    total: u32,
}

impl PieceSet {
    /// The empty set for an artifact of `total` pieces.
    pub fn empty(total: u32) -> Self {
        Self { words: vec![0; total.div_ceil(WORD_BITS) as usize], total }
    }

    /// Reads the result of [`to_bytes`](Self::to_bytes). Missing bytes count as zero, and bits
    /// beyond `total` are ignored.
    pub fn from_bytes(total: u32, bytes: &[u8]) -> Self {
        let mut set = Self::empty(total);
        let is_set = |piece: &u32| {
            bytes.get(*piece as usize / 8).is_some_and(|byte| byte & (1 << (piece % 8)) != 0)
        };
        for piece in (0..total).filter(is_set) {
            set.insert(piece);
        }
        set
    }

    /// One bit for each piece, beginning with the lowest bit of the first byte.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.words
            .iter()
            .flat_map(|word| word.to_le_bytes())
            .take(self.total.div_ceil(8) as usize)
            .collect()
    }

    /// Number of pieces of the whole artifact.
    pub fn total(&self) -> u32 {
        self.total
    }

    /// Whether it has every piece of the artifact.
    pub fn is_complete(&self) -> bool {
        self.words.iter().map(|word| word.count_ones()).sum::<u32>() == self.total
    }

    /// Whether it has `piece`.
    pub fn contains(&self, piece: u32) -> bool {
        piece < self.total
            && self.words[(piece / WORD_BITS) as usize] & (1 << (piece % WORD_BITS)) != 0
    }

    /// Adds `piece`, if the artifact has such a piece.
    pub fn insert(&mut self, piece: u32) {
        if piece < self.total {
            self.words[(piece / WORD_BITS) as usize] |= 1 << (piece % WORD_BITS);
        }
    }

    /// Removes `piece`, if it is in the set.
    pub fn remove(&mut self, piece: u32) {
        if piece < self.total {
            self.words[(piece / WORD_BITS) as usize] &= !(1 << (piece % WORD_BITS));
        }
    }

    /// Adds all pieces of `other`.
    pub fn extend(&mut self, other: &Self) {
        for (own, other) in self.words.iter_mut().zip(&other.words) {
            *own |= other;
        }
    }

    /// The pieces that are in this set and not in `other`, in order.
    pub fn without<'s>(&'s self, other: &'s Self) -> impl Iterator<Item = u32> + 's {
        self.words.iter().zip(&other.words).zip(0..).flat_map(|((own, other), word)| {
            let nonzero = |bits: u64| (bits != 0).then_some(bits);
            let remaining = std::iter::successors(nonzero(own & !other), move |bits| {
                nonzero(bits & (bits - 1))
            });
            remaining.map(move |bits| word * WORD_BITS + bits.trailing_zeros())
        })
    }
}
