//! Reed-Solomon over GF(256), byte for byte as zfec computes it. The bytes at one offset of all shares are values of
//! one polynomial, so any `k` shares give any other by Lagrange's formula. Pure.

/// The field's polynomial, x^8 + x^4 + x^3 + x^2 + 1. The recovery kit's field has another polynomial, and uses no
/// tables since it handles secrets.
const POLYNOMIAL: u16 = 0x11d;
/// How many bytes are computed at once, so that the result stays in the processor's cache.
const STRIDE: usize = 16 << 10;

/// The powers of 2, which are all elements but 0, and their exponents.
const TABLES: ([u8; 255], [u8; 256]) = {
    let mut powers = [0; 255];
    let mut exponents = [0; 256];
    let mut value = 1_u16;
    let mut exponent = 0;
    while exponent < 255 {
        powers[exponent] = value as u8;
        exponents[value as usize] = exponent as u8;
        value = if value < 0x80 { value << 1 } else { (value << 1) ^ POLYNOMIAL };
        exponent += 1;
    }
    (powers, exponents)
};

fn power(exponent: usize) -> u8 {
    TABLES.0[exponent % 255]
}

fn exponent(value: u8) -> usize {
    TABLES.1[usize::from(value)].into()
}

/// Where the polynomial is evaluated for a share.
fn point(number: u8) -> u8 {
    number.checked_sub(1).map_or(0, |before| power(before.into()))
}

/// Computes share `wanted` from `k` others, which have different numbers and the same length. Shares 0 to k - 1 are the
/// data itself. Equal ranges of the shares give that range.
pub fn interpolate(known: &[(u8, impl AsRef<[u8]>)], wanted: u8) -> Vec<u8> {
    if let Some((_, same)) = known.iter().find(|(number, _)| *number == wanted) {
        return same.as_ref().to_vec();
    }

    // Each known share has a Lagrange weight, and gets a table of that weight's products with all bytes.
    let products = |own: u8| {
        let others = known.iter().map(|(number, _)| point(*number)).filter(|other| *other != point(own));
        let weight: usize =
            others.map(|other| exponent(point(wanted) ^ other) + 255 - exponent(point(own) ^ other)).sum();
        std::array::from_fn(|byte| if byte == 0 { 0 } else { power(weight + exponent(byte as u8)) })
    };
    let terms: Vec<([u8; 256], &[u8])> =
        known.iter().map(|(number, share)| (products(*number), share.as_ref())).collect();

    let mut result = super::buffer::zeros(terms.first().map_or(0, |(_, share)| share.len()));
    for (index, part) in result.chunks_mut(STRIDE).enumerate() {
        for (products, share) in &terms {
            add_products(part, &share[index * STRIDE..][..part.len()], products);
        }
    }
    result
}

/// Adds the product of each factor to `sum`. This is a plain loop, because iterators would make it ten times slower in
/// the tests' unoptimised build.
fn add_products(sum: &mut [u8], factors: &[u8], products: &[u8; 256]) {
    let length = sum.len();
    let mut at = 0;
    let factors = &factors[..length];
    while at < length {
        sum[at] ^= products[factors[at] as usize];
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_three_shares_give_every_other() {
        let data: Vec<(u8, Vec<u8>)> =
            (0..3).map(|n| (n, (0..=255).map(|b: u8| b.rotate_left(n.into())).collect())).collect();
        let all = [0, 1, 2, 3, 4, 17, 255].map(|number| (number, interpolate(&data, number)));
        for chosen in (0..1_u32 << all.len()).filter(|bits| bits.count_ones() == 3) {
            let known: Vec<_> =
                (0..all.len()).filter(|at| chosen >> at & 1 == 1).map(|at| all[at].clone()).collect();
            for (number, share) in &all {
                assert_eq!(interpolate(&known, *number), *share, "{chosen:b} gives {number}");
            }
        }
    }
}
