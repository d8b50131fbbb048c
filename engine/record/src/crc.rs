//! CRC-32C, including the CRC of a concatenation computed from the CRCs of its parts.
//!
//! The polynomial is Castagnoli's, as in Kafka's v2 batches. On x86-64, inputs of up to
//! [`SHORT_BYTES_MAX`] bytes use the CPU's CRC instruction in an inlined loop, and longer ones three
//! interleaved streams of it. The `crc-fast` crate serves other processors, and long inputs with
//! AVX-512 (ADR 4).
//!
//! `unsafe` in this file only calls functions that need specific CPU features, right after
//! detecting them. Each has a portable fallback, which other CPUs use and which tests compare
//! against.

#[cfg(target_arch = "x86_64")]
mod x86;

use crc_fast::{CrcAlgorithm, Digest};

/// The longest input that is handled by the plain instruction loop.
#[cfg(target_arch = "x86_64")]
const SHORT_BYTES_MAX: usize = 256;

/// The longest input that is handled by the three streams on a CPU with AVX-512.
#[cfg(target_arch = "x86_64")]
const STREAMS_BYTES_MAX: usize = 4096;

/// The polynomial with its bits reversed: bit 31 is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Returns the CRC-32C of `bytes`.
#[inline(always)]
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    append(0, bytes)
}

/// Extends the CRC-32C `crc` with `bytes`.
#[inline(always)]
#[must_use]
pub fn append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if bytes.len() <= SHORT_BYTES_MAX
        && let Some(cpu) = x86::Sse42::detect()
    {
        return cpu.append(crc, bytes);
    }
    append_long(crc, bytes)
}

fn append_long(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if (bytes.len() <= STREAMS_BYTES_MAX || !std::arch::is_x86_feature_detected!("avx512vl"))
        && std::arch::is_x86_feature_detected!("sse4.2")
        && std::arch::is_x86_feature_detected!("pclmulqdq")
    {
        // SAFETY: the processor has SSE 4.2 and PCLMULQDQ.
        return unsafe { x86::append_long(crc, bytes) };
    }
    append_portable(crc, bytes)
}

fn append_portable(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// Returns the CRC-32C of `words`, three zero bytes, `half` and `rest`, with integers in big-endian
/// order. This is the layout of a frame; the words need not be written to memory first.
#[inline(always)]
#[must_use]
pub(crate) fn of_words(words: [u64; 3], half: u32, rest: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if rest.len() <= SHORT_BYTES_MAX
        && let Some(cpu) = x86::Sse42::detect()
    {
        return cpu.of_words(words, half, rest);
    }
    of_words_soft(words, half, rest)
}

/// Extends the CRC-32C `crc` with `word` and then `half`, both in big-endian order.
#[inline(always)]
#[must_use]
pub(crate) fn append_word_and_half(crc: u32, word: u64, half: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if let Some(cpu) = x86::Sse42::detect() {
        return cpu.append(cpu.append(crc, &word.to_be_bytes()), &half.to_be_bytes());
    }
    append_long(append_long(crc, &word.to_be_bytes()), &half.to_be_bytes())
}

fn of_words_soft(words: [u64; 3], half: u32, rest: &[u8]) -> u32 {
    let mut bytes = [0; 31];
    let (chunks, tail) = bytes.as_chunks_mut::<8>();
    for (chunk, word) in chunks.iter_mut().zip(words) {
        *chunk = word.to_be_bytes();
    }
    tail[3..].copy_from_slice(&half.to_be_bytes());
    append(crc32c(&bytes), rest)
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
    use rand_chacha::rand_core::{Rng, SeedableRng};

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
                    append_portable(77, part),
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
                crc_fast::crc32_iscsi(&bytes),
                "{len}"
            );
            assert_eq!(
                of_words_soft(words, half, &rest),
                crc_fast::crc32_iscsi(&bytes),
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
    fn append_continues_the_crc_of_a_prefix_at_long_lengths() {
        let mut bytes = vec![0; 80_000];
        ChaCha8Rng::seed_from_u64(4).fill_bytes(&mut bytes);
        for len in (600..bytes.len()).step_by(397).chain(4_000..4_200) {
            let whole = crc_fast::crc32_iscsi(&bytes[..len]);
            assert_eq!(append(crc32c(&bytes[..7]), &bytes[7..len]), whole, "{len}");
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
