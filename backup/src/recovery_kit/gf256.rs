//! The field GF(256) for splitting a kit: bytes, added by XOR, multiplied as polynomials modulo x⁸ + x⁴ + x³ + x + 1.
//! The arithmetic uses neither tables nor branches on values, since the values are secret.

/// x⁸ modulo the field's polynomial.
const REDUCED: u8 = 0x1b;

pub(super) fn multiply(mut one: u8, mut other: u8) -> u8 {
    let mut product = 0;
    for _ in 0..8 {
        product ^= one & (other & 1).wrapping_neg();
        one = one << 1 ^ REDUCED & (one >> 7).wrapping_neg();
        other >>= 1;
    }
    product
}

/// Returns the multiplicative inverse, or 0 for 0. It is computed as the 254th power.
pub(super) fn inverse(value: u8) -> u8 {
    let mut power = value;
    for _ in 0..6 {
        power = multiply(multiply(power, power), value);
    }
    multiply(power, power)
}

/// Evaluates a polynomial at `x`. The constant coefficient comes first.
pub(super) fn evaluate(x: u8, coefficients: &[u8]) -> u8 {
    coefficients.iter().rev().fold(0, |value, coefficient| multiply(value, x) ^ coefficient)
}

/// Returns the Lagrange weights. Multiplied with the values at `points` and summed, they give the polynomial's
/// value at 0. The points must differ, and none may be 0.
pub(super) fn lagrange_weights(points: &[u8]) -> Vec<u8> {
    let weight = |own: &u8| {
        let others = points.iter().filter(|other| *other != own);
        others.fold(1, |product, other| multiply(product, multiply(*other, inverse(other ^ own))))
    };
    points.iter().map(weight).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Multiplies the polynomials, then divides by the field's polynomial.
    fn product_on_paper(one: u8, other: u8) -> u8 {
        let mut product =
            (0..8).filter(|bit| other >> bit & 1 == 1).fold(0, |sum, bit| sum ^ u16::from(one) << bit);
        for bit in (8..16).rev() {
            if product >> bit & 1 == 1 {
                product ^= 0x11b << (bit - 8);
            }
        }
        product as u8
    }

    #[test]
    fn multiplication_matches_the_long_form() {
        for one in 0..=255 {
            for other in 0..=255 {
                assert_eq!(multiply(one, other), product_on_paper(one, other), "{one} {other}");
            }
        }

        // This example is from the AES standard.
        assert_eq!(multiply(0x57, 0x83), 0xc1);
    }

    #[test]
    fn the_arithmetic_forms_a_field() {
        for a in 0..=255 {
            assert_eq!(multiply(a, 1), a);
            assert_eq!(multiply(a, 0), 0);
            assert_eq!(multiply(a, inverse(a)), u8::from(a != 0), "{a}");
            for b in 0..=255 {
                assert_eq!(multiply(a, b), multiply(b, a));
                assert!(a == 0 || b == 0 || multiply(a, b) != 0, "{a} {b}");
                for c in [0, 1, 2, 3, 0x1b, 0x53, 0x80, 0xca, 0xff] {
                    assert_eq!(multiply(a, b ^ c), multiply(a, b) ^ multiply(a, c));
                    assert_eq!(multiply(a, multiply(b, c)), multiply(multiply(a, b), c));
                }
            }
        }
    }

    #[test]
    fn a_polynomial_needs_as_many_values_as_coefficients() {
        let coefficients = [0x42, 0, 0x9e, 0xff];
        let at_zero = |points: &[u8]| {
            let weighed = points.iter().zip(lagrange_weights(points));
            weighed.fold(0, |sum, (x, weight)| sum ^ multiply(evaluate(*x, &coefficients), weight))
        };

        let mut wrong = 0;
        for one in 1..=16 {
            for other in one + 1..=16 {
                for third in other + 1..=16 {
                    wrong += u32::from(at_zero(&[one, other, third]) != 0x42);
                    for fourth in third + 1..=16 {
                        assert_eq!(at_zero(&[one, other, third, fourth]), 0x42);
                        assert_eq!(at_zero(&[fourth, one, third, other]), 0x42);
                    }
                }
            }
        }
        assert_eq!(wrong, 560, "three values can be right only by chance, and never are in these 560 cases");
    }

    /// One of two shares reveals nothing: for each possible secret exactly one coefficient fits it.
    #[test]
    fn one_share_of_two_reveals_nothing() {
        for known in [0, 1, 0x5a, 0xff] {
            for secret in 0..=255 {
                let fitting = (0..=255).filter(|c| evaluate(3, &[secret, *c]) == known).count();
                assert_eq!(fitting, 1, "{known} {secret}");
            }
        }
    }
}
