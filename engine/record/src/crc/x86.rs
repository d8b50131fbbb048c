//! x86-64 implementations of [`super`], using the CRC and carry-less multiplication instructions.
//!
//! The CRC instruction is inline assembly, because its intrinsic cannot be inlined into a function
//! that is compiled without SSE 4.2, and a call costs more than the CRC of a frame's head.

use std::arch::asm;
use std::arch::x86_64::{
    _mm_clmulepi64_si128, _mm_crc32_u64, _mm_cvtsi64_si128, _mm_cvtsi128_si64,
};

use super::{DIGITS, POWERS_LESS_32};

/// The longest stream of [`append_long`], in words.
const STREAM_WORDS_MAX: usize = 1024;

/// Proof that the processor has SSE 4.2.
#[derive(Clone, Copy)]
pub(super) struct Sse42(());

/// Defines a method of [`Sse42`] that adds one little-endian integer to a CRC register.
macro_rules! instruction {
    ($name:ident, $integer:ty, $class:ident, $text:literal) => {
        #[inline(always)]
        fn $name(self, mut register: u64, input: $integer) -> u64 {
            // SAFETY: `self` proves that the instruction exists. It changes only `register`.
            unsafe {
                asm!($text, inout(reg) register, in($class) input,
                    options(pure, nomem, nostack, preserves_flags));
            }
            register
        }
    };
}

impl Sse42 {
    #[inline(always)]
    pub(super) fn detect() -> Option<Self> {
        std::arch::is_x86_feature_detected!("sse4.2").then_some(Self(()))
    }

    instruction!(word, u64, reg, "crc32 {0:r}, {1:r}");
    instruction!(half, u32, reg, "crc32 {0:e}, {1:e}");
    instruction!(pair, u16, reg, "crc32 {0:e}, {1:x}");
    instruction!(byte, u8, reg_byte, "crc32 {0:e}, {1}");

    /// [`super::append`], eight bytes per instruction.
    #[inline(always)]
    pub(super) fn append(self, crc: u32, bytes: &[u8]) -> u32 {
        !self.update((!crc).into(), bytes)
    }

    /// [`super::of_words`].
    #[inline(always)]
    pub(super) fn of_words(self, [a, b, c]: [u64; 3], half: u32, rest: &[u8]) -> u32 {
        let register = self.word(u32::MAX.into(), a.swap_bytes());
        let register = self.word(register, b.swap_bytes());
        let register = self.word(register, c.swap_bytes());
        let register = self.byte(self.pair(register, 0), 0);
        !self.update(self.half(register, half.swap_bytes()), rest)
    }

    #[inline(always)]
    fn update(self, mut register: u64, mut bytes: &[u8]) -> u32 {
        while let Some((block, rest)) = bytes.split_first_chunk::<32>() {
            (register, bytes) = (self.words(register, block), rest);
        }
        if let Some((block, rest)) = bytes.split_first_chunk::<16>() {
            (register, bytes) = (self.words(register, block), rest);
        }
        if let Some((block, rest)) = bytes.split_first_chunk::<8>() {
            (register, bytes) = (self.words(register, block), rest);
        }
        if let Some((half, rest)) = bytes.split_first_chunk() {
            (register, bytes) = (self.half(register, u32::from_le_bytes(*half)), rest);
        }
        if let Some((pair, rest)) = bytes.split_first_chunk() {
            (register, bytes) = (self.pair(register, u16::from_le_bytes(*pair)), rest);
        }
        if let Some(byte) = bytes.first() {
            register = self.byte(register, *byte);
        }
        register as u32
    }

    #[inline(always)]
    fn words<const N: usize>(self, mut register: u64, block: &[u8; N]) -> u64 {
        for word in block.as_chunks().0 {
            register = self.word(register, u64::from_le_bytes(*word));
        }
        register
    }
}

/// [`super::append`] in three interleaved streams: the CRC instruction takes three cycles, and one
/// can start in every cycle.
#[target_feature(enable = "sse4.2,pclmulqdq")]
pub(super) fn append_long(crc: u32, mut bytes: &[u8]) -> u32 {
    let mut register = !crc;
    while bytes.len() >= 3 * 32 {
        let len = 8 * (bytes.len() / (3 * 8)).min(STREAM_WORDS_MAX);
        let stream = |no: usize| bytes[no * len..][..len].as_chunks().0.iter();
        let (mut a, mut b, mut c) = (u64::from(register), 0, 0);
        for ((x, y), z) in stream(0).zip(stream(1)).zip(stream(2)) {
            a = _mm_crc32_u64(a, u64::from_le_bytes(*x));
            b = _mm_crc32_u64(b, u64::from_le_bytes(*y));
            c = _mm_crc32_u64(c, u64::from_le_bytes(*z));
        }
        register = shift(a as u32, 2 * len) ^ shift(b as u32, len) ^ c as u32;
        bytes = &bytes[3 * len..];
    }
    !Sse42(()).update(register.into(), bytes)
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
