//! x86-64 implementations of [`super`], using the CRC and carry-less multiplication instructions.

use std::arch::x86_64::{
    _mm_clmulepi64_si128, _mm_crc32_u8, _mm_crc32_u16, _mm_crc32_u32, _mm_crc32_u64,
    _mm_cvtsi64_si128, _mm_cvtsi128_si64,
};

use super::{DIGITS, POWERS_LESS_32};

/// [`super::append`], eight bytes per instruction.
#[inline]
#[target_feature(enable = "sse4.2")]
pub(super) fn append_short(crc: u32, bytes: &[u8]) -> u32 {
    !update(!crc, bytes)
}

/// [`super::of_words`].
#[target_feature(enable = "sse4.2")]
pub(super) fn of_words(words: [u64; 3], half: u32, rest: &[u8]) -> u32 {
    !update(head(words, half), rest)
}

/// [`super::of_words_and_word`]. Takes scalars because they are passed in registers, unlike an
/// array.
#[target_feature(enable = "sse4.2")]
pub(super) fn of_words_and_word(a: u64, b: u64, c: u64, half: u32, last: u64) -> u32 {
    !(_mm_crc32_u64(head([a, b, c], half).into(), last.swap_bytes()) as u32)
}

/// [`super::append_word_and_half`].
#[inline]
#[target_feature(enable = "sse4.2")]
pub(super) fn append_word_and_half(crc: u32, word: u64, half: u32) -> u32 {
    let register = _mm_crc32_u64(u64::from(!crc), word.swap_bytes());
    !_mm_crc32_u32(register as u32, half.swap_bytes())
}

/// Returns the CRC register after the fixed-size head of a frame.
#[inline]
#[target_feature(enable = "sse4.2")]
fn head(words: [u64; 3], half: u32) -> u32 {
    let mut register = u64::from(u32::MAX);
    for word in words {
        register = _mm_crc32_u64(register, word.swap_bytes());
    }
    let register = _mm_crc32_u16(register as u32, 0);
    let register = _mm_crc32_u8(register, 0);
    _mm_crc32_u32(register, half.swap_bytes())
}

#[inline]
#[target_feature(enable = "sse4.2")]
fn update(register: u32, bytes: &[u8]) -> u32 {
    let mut register = u64::from(register);
    let (blocks, rest) = bytes.as_chunks::<32>();
    for block in blocks {
        for word in block.as_chunks::<8>().0 {
            register = _mm_crc32_u64(register, u64::from_le_bytes(*word));
        }
    }
    let (words, rest) = rest.as_chunks::<8>();
    for word in words {
        register = _mm_crc32_u64(register, u64::from_le_bytes(*word));
    }
    let mut register = register as u32;
    let rest = if let Some((half, rest)) = rest.split_first_chunk::<4>() {
        register = _mm_crc32_u32(register, u32::from_le_bytes(*half));
        rest
    } else {
        rest
    };
    for byte in rest {
        register = _mm_crc32_u8(register, *byte);
    }
    register
}

/// [`super::append_around`].
#[target_feature(enable = "sse4.2,pclmulqdq")]
pub(super) fn append_around(
    crc: u32,
    before: &[u8],
    (middle, middle_len): (u32, usize),
    after: &[u8],
) -> u32 {
    let crc = shift(append_short(crc, before), middle_len) ^ middle;
    // Fast path: a record without headers has exactly one byte after its value.
    if let [last] = *after {
        return !_mm_crc32_u8(!crc, last);
    }
    append_short(crc, after)
}

/// [`super::shift`].
#[inline]
#[target_feature(enable = "sse4.2,pclmulqdq")]
pub(super) fn shift(crc: u32, len: usize) -> u32 {
    let mut product = crc;
    let mut rest = len;
    let mut digit_no = 0;
    while rest != 0 {
        let digit = rest & 0xff;
        if digit != 0 {
            product = multiply(product, POWERS_LESS_32[digit_no % DIGITS][digit]);
        }
        rest >>= 8;
        digit_no += 1;
    }
    product
}

/// `a * b * x^32` modulo the polynomial: the CRC instruction reduces, and multiplies by x^32.
#[target_feature(enable = "sse4.2,pclmulqdq")]
fn multiply(a: u32, b: u32) -> u32 {
    let a = _mm_cvtsi64_si128(i64::from(a));
    let b = _mm_cvtsi64_si128(i64::from(b));
    let product = _mm_cvtsi128_si64(_mm_clmulepi64_si128::<0>(a, b)) as u64;
    // With reversed bits, the product of two 32-bit numbers is one bit position too low.
    _mm_crc32_u64(0, product << 1) as u32
}
