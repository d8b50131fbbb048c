//! CRC-32C, including the CRC of a concatenation computed from the CRCs of its parts.
//!
//! The polynomial is Castagnoli's, as in Kafka's v2 batches. Long inputs go to the `crc32c` crate,
//! which interleaves three streams. Inputs of up to [`SHORT_BYTES_MAX`] bytes use the CPU's CRC
//! instruction in a plain loop, because the crate's setup cost would dominate.
//!
//! `unsafe` in this file only calls functions that need specific CPU features, right after
//! detecting them. Each has a portable fallback, which other CPUs use and which tests compare
//! against.

#[cfg(target_arch = "x86_64")]
mod x86;

/// The longest input that is handled by the plain instruction loop.
const SHORT_BYTES_MAX: usize = 256;

/// The polynomial with its bits reversed: bit 31 is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Returns the CRC-32C of `bytes`.
#[inline]
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    append(0, bytes)
}

/// Extends the CRC-32C `crc` with `bytes`.
#[inline]
#[must_use]
pub fn append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if bytes.len() <= SHORT_BYTES_MAX && std::arch::is_x86_feature_detected!("sse4.2") {
        // SAFETY: the processor has SSE 4.2.
        return unsafe { x86::append_short(crc, bytes) };
    }
    crc32c::crc32c_append(crc, bytes)
}

/// Returns the CRC-32C of `words`, three zero bytes, `half` and `rest`, with integers in big-endian
/// order. This is the layout of a frame; the words need not be written to memory first.
#[inline]
#[must_use]
pub(crate) fn of_words(words: [u64; 3], half: u32, rest: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if rest.len() <= SHORT_BYTES_MAX && std::arch::is_x86_feature_detected!("sse4.2") {
        // SAFETY: the processor has SSE 4.2.
        return unsafe { x86::of_words(words, half, rest) };
    }
    of_words_soft(words, half, rest)
}

/// Like [`of_words`], where `rest` is a single word.
#[inline]
#[must_use]
pub(crate) fn of_words_and_word([a, b, c]: [u64; 3], half: u32, last: u64) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("sse4.2") {
        // SAFETY: the processor has SSE 4.2.
        return unsafe { x86::of_words_and_word(a, b, c, half, last) };
    }
    of_words_soft([a, b, c], half, &last.to_be_bytes())
}

/// Extends the CRC-32C `crc` with `word` and then `half`, both in big-endian order.
#[inline]
#[must_use]
pub(crate) fn append_word_and_half(crc: u32, word: u64, half: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("sse4.2") {
        // SAFETY: the processor has SSE 4.2.
        return unsafe { x86::append_word_and_half(crc, word, half) };
    }
    append(append(crc, &word.to_be_bytes()), &half.to_be_bytes())
}

fn of_words_soft(words: [u64; 3], half: u32, rest: &[u8]) -> u32 {
    let mut bytes = [0; 31];
    let (chunks, tail) = bytes.as_chunks_mut::<8>();
    for (chunk, word) in chunks.iter_mut().zip(words) {
        *chunk = word.to_be_bytes();
    }
    tail[3..].copy_from_slice(&half.to_be_bytes());
    append(crc32c::crc32c(&bytes), rest)
}

/// Returns the CRC-32C of the concatenation of two inputs, given their CRCs and the length of the
/// second. Costs about as much as checksumming 32 bytes for each non-zero byte of `second_len`, of
/// which there are at most two below 64 KiB.
#[inline]
#[must_use]
pub fn combine(first: u32, second: u32, second_len: usize) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("sse4.2")
        && std::arch::is_x86_feature_detected!("pclmulqdq")
    {
        // SAFETY: the processor has SSE 4.2 and PCLMULQDQ.
        return unsafe { x86::shift(first, second_len) } ^ second;
    }
    shift(first, second_len) ^ second
}

/// Extends `crc` with `before`, then an input given only by its CRC and length (`middle`), then
/// `after`. Equivalent to [`append`], [`combine`] and [`append`].
#[inline]
#[must_use]
pub fn append_around(crc: u32, before: &[u8], middle: (u32, usize), after: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if before.len().max(after.len()) <= SHORT_BYTES_MAX
        && std::arch::is_x86_feature_detected!("sse4.2")
        && std::arch::is_x86_feature_detected!("pclmulqdq")
    {
        // SAFETY: the processor has SSE 4.2 and PCLMULQDQ.
        return unsafe { x86::append_around(crc, before, middle, after) };
    }
    append(combine(append(crc, before), middle.0, middle.1), after)
}

/// Returns `crc` times x^(8 * len): the CRC after `len` more zero bytes, ignoring the initial and
/// final inversions, which cancel out in [`combine`].
fn shift(crc: u32, len: usize) -> u32 {
    let mut product = crc;
    let mut rest = len;
    let mut digit_no = 0;
    while rest != 0 {
        let digit = rest & 0xff;
        if digit != 0 {
            product = multiply(product, POWERS[digit_no % DIGITS][digit]);
        }
        rest >>= 8;
        digit_no += 1;
    }
    product
}

/// The number of base-256 digits of a length that the table covers: lengths are below 2^32.
const DIGITS: usize = 4;

/// `POWERS[k][d]` is x^(8 * d * 256^k).
static POWERS: [[u32; 256]; DIGITS] = powers(1 << 31);

/// Like [`POWERS`], times x^-32: the hardware multiplication adds those 32 again.
#[cfg(target_arch = "x86_64")]
static POWERS_LESS_32: [[u32; 256]; DIGITS] = powers(x_to_minus_32());

/// Builds the table of powers, each multiplied by `factor`.
const fn powers(factor: u32) -> [[u32; 256]; DIGITS] {
    let mut table = [[0; 256]; DIGITS];
    // x^8.
    let mut step = 1 << (31 - 8);
    let mut k = 0;
    while k < DIGITS {
        let mut power = 1 << 31;
        let mut d = 0;
        while d < 256 {
            table[k][d] = multiply(power, factor);
            power = multiply(power, step);
            d += 1;
        }
        step = power;
        k += 1;
    }
    table
}

/// Multiplies two bit-reversed polynomials modulo the CRC polynomial.
const fn multiply(a: u32, b: u32) -> u32 {
    let mut product = 0;
    let mut shifted = b;
    let mut bit = 1u32 << 31;
    while bit != 0 {
        if a & bit != 0 {
            product ^= shifted;
        }
        shifted = if shifted & 1 == 0 {
            shifted >> 1
        } else {
            (shifted >> 1) ^ POLYNOMIAL
        };
        bit >>= 1;
    }
    product
}

/// Returns x^-32; dividing by x is a shift in the opposite direction.
#[cfg(target_arch = "x86_64")]
const fn x_to_minus_32() -> u32 {
    let mut power: u32 = 1 << 31;
    let mut i = 0;
    while i < 32 {
        power = if power & (1 << 31) == 0 {
            power << 1
        } else {
            ((power ^ POLYNOMIAL) << 1) | 1
        };
        i += 1;
    }
    power
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{RngCore, SeedableRng};

    use super::*;

    #[test]
    fn crc32c_matches_the_standard_check_value() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn append_agrees_with_the_crate_at_every_short_length_and_alignment() {
        let mut bytes = [0; 600];
        ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut bytes);
        for start in 0..9 {
            for end in start..bytes.len() {
                let part = &bytes[start..end];
                assert_eq!(
                    append(77, part),
                    crc32c::crc32c_append(77, part),
                    "{start}..{end}"
                );
            }
        }
    }

    #[test]
    fn of_words_agrees_with_the_bytes_and_with_the_portable_fallback() {
        let mut random = ChaCha8Rng::seed_from_u64(3);
        for len in 0..300 {
            let words = [0; 3].map(|_: u64| random.next_u64());
            let half = random.next_u32();
            let mut rest = vec![0; len];
            random.fill_bytes(&mut rest);
            let mut bytes = words.map(u64::to_be_bytes).concat();
            bytes.extend_from_slice(&[0; 3]);
            bytes.extend_from_slice(&half.to_be_bytes());
            bytes.extend_from_slice(&rest);
            assert_eq!(
                of_words(words, half, &rest),
                crc32c::crc32c(&bytes),
                "{len}"
            );
            let last: [u8; 8] = random.next_u64().to_be_bytes();
            assert_eq!(
                of_words_and_word(words, half, u64::from_be_bytes(last)),
                of_words(words, half, &last)
            );
            assert_eq!(
                of_words_soft(words, half, &rest),
                crc32c::crc32c(&bytes),
                "{len}"
            );
        }
    }

    #[test]
    fn combine_agrees_with_the_concatenation_and_with_the_portable_fallback() {
        let mut random = ChaCha8Rng::seed_from_u64(2);
        let mut bytes = vec![0; 1 << 17];
        random.fill_bytes(&mut bytes);
        for round in 0..2_000 {
            let end = random.next_u32() as usize % (bytes.len() >> (round % 16));
            let cut = if end == 0 {
                0
            } else {
                random.next_u32() as usize % end
            };
            let (first, second) = bytes[..end].split_at(cut);
            let (first, second_crc) = (crc32c(first), crc32c(second));
            let whole = crc32c(&bytes[..end]);
            assert_eq!(
                combine(first, second_crc, second.len()),
                whole,
                "{cut} of {end}"
            );
            assert_eq!(
                shift(first, second.len()) ^ second_crc,
                whole,
                "{cut} of {end}"
            );
        }
    }

    #[test]
    fn append_around_agrees_with_the_concatenation() {
        let mut random = ChaCha8Rng::seed_from_u64(4);
        let mut bytes = vec![0; 2_000];
        random.fill_bytes(&mut bytes);
        for before in [0, 1, 7, 8, 9, 31, 300] {
            for middle in [0, 1, 100, 256, 1_000] {
                for after in [0, 1, 2, 15, 400] {
                    let (start, rest) = bytes.split_at(before);
                    let (unread, rest) = rest.split_at(middle);
                    let end = &rest[..after];
                    let got = append_around(5, start, (crc32c(unread), middle), end);
                    let whole = &bytes[..before + middle + after];
                    let lens = (before, middle, after);
                    assert_eq!(got, crc32c::crc32c_append(5, whole), "{lens:?}");
                }
            }
        }
    }

    #[test]
    fn combine_agrees_with_the_portable_fallback_at_large_lengths() {
        for len in [
            0,
            1,
            3,
            255,
            256,
            1 << 20,
            (1 << 30) - 1,
            1 << 30,
            (1 << 32) - 1,
        ] {
            assert_eq!(
                combine(0x1234_5678, 9, len),
                shift(0x1234_5678, len) ^ 9,
                "{len}"
            );
        }
    }
}
