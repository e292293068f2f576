//! Tests of splits: the fixed format, every way to combine shares, and shares that don't fit together.

use super::*;
use crate::recovery_kit::parse::LikelyMistake;

fn terms(needed: usize, of: usize) -> SplitTerms {
    SplitTerms::new(needed, of).unwrap()
}

/// Returns a source of bytes that look random and are always the same.
fn fixed_random() -> impl FnMut(&mut [u8]) -> Result<(), CryptoFailed> {
    let mut count = 0u32;
    move |drawn| {
        for byte in drawn {
            *byte = digest(&SHA256, &count.to_be_bytes()).as_ref()[0];
            count += 1;
        }
        Ok(())
    }
}

fn some_kit() -> Kit {
    Kit::from_entropy(&std::array::from_fn::<u8, 32, _>(|n| (n * 7) as u8)).unwrap()
}

#[test]
fn printed_shares_of_earlier_versions_still_give_the_kit() {
    let shares = some_kit().split_with(SplitId(0x2a_5a5a), terms(2, 3), fixed_random()).unwrap();
    let words: Vec<String> = shares.iter().map(|share| share.words().join(" ")).collect();
    assert_eq!(words, VECTOR);
    for (one, other) in [(0, 1), (0, 2), (2, 1)] {
        let read = [one, other].map(|at| Share::read(VECTOR[at]).unwrap());
        assert_eq!(Kit::combine(&read), Ok(some_kit()));
    }
    assert_eq!(shares[0].id.to_string(), VECTOR[0].split(' ').take(2).collect::<Vec<_>>().join("-"));
}

#[test]
fn enough_shares_give_the_kit_and_fewer_report_how_many_are_missing() {
    let kit = Kit::generate().unwrap();
    for of in 2..=5 {
        for needed in 2..=of {
            let shares = kit.split(terms(needed, of)).unwrap();
            for chosen in 1u32..1 << of {
                let given: Vec<Share> =
                    shares.iter().filter(|s| chosen >> (s.number - 1) & 1 == 1).cloned().collect();
                let missing = needed.saturating_sub(given.len());
                match Kit::combine(&given) {
                    Ok(combined) => assert!(missing == 0 && combined == kit, "{needed} of {of}: {chosen:b}"),
                    Err(SplitError::TooFew { id, missing: reported, needed: of_all, others }) => {
                        assert_eq!((id, reported, of_all), (shares[0].id, missing, needed));
                        assert_eq!(others.len(), of - given.len());
                    }
                    Err(other) => panic!("{other}"),
                }
            }
        }
    }

    let sixteen = kit.split(terms(16, 16)).unwrap();
    assert_eq!(Kit::combine(&sixteen), Ok(kit));
    let error = Kit::combine(&sixteen[..14]).unwrap_err().to_string();
    assert!(
        error.starts_with("2 more shares of the split ") && error.ends_with("are needed, any of 15, 16"),
        "{error}"
    );

    for (needed, of) in [(0, 0), (1, 1), (1, 3), (3, 2), (2, 17), (17, 17)] {
        assert_eq!(SplitTerms::new(needed, of), Err(SplitError::Terms { needed, of }));
    }
}

#[test]
fn all_coefficients_are_random_and_may_be_zero() {
    let nothing = |drawn: &mut [u8]| {
        drawn.fill(0);
        Ok(())
    };
    let shares = some_kit().split_with(SplitId(1), terms(3, 4), nothing).unwrap();
    assert!(
        shares.iter().all(|share| share.values[..32] == some_kit().0[..]),
        "all coefficients are zero, so each share is the kit itself"
    );

    let mut requested = 0;
    let counting = |drawn: &mut [u8]| {
        requested += drawn.len();
        Ok(())
    };
    some_kit().split_with(SplitId(1), terms(3, 4), counting).unwrap();
    assert_eq!(requested, 2 * SECRET_BYTES, "every coefficient is drawn, and none is used twice");

    // The system's random coefficients have every value, 0 as often as others: 200 splits draw 7200 of them.
    let mut seen = [0u32; 256];
    for _ in 0..200 {
        let shares = some_kit().split(terms(2, 2)).unwrap();
        for (one, other) in shares[0].values.iter().zip(shares[1].values.iter()) {
            // The values at 1 and 2 are s + c and s + 2c, which differ by 3c.
            seen[usize::from(multiply(one ^ other, crate::recovery_kit::gf256::inverse(3)))] += 1;
        }
    }
    // The mean is 28; below 5 or above 70 has a chance of one in a billion.
    assert!(seen.iter().all(|count| (5..=70).contains(count)), "{seen:?}");

    let refused = some_kit().split_with(SplitId(1), terms(2, 2), |_| Err(CryptoFailed));
    assert_eq!(refused, Err(SplitError::Crypto(CryptoFailed)));
}

#[test]
fn shares_that_do_not_match_are_reported() {
    let kit = Kit::generate().unwrap();
    let one = kit.split(terms(2, 3)).unwrap();
    let other = kit.split(terms(2, 3)).unwrap();
    let mixed = Kit::combine(&[one[0].clone(), other[1].clone()]);
    assert_eq!(mixed, Err(SplitError::Mixed(one[0].id, other[1].id)));
    let twice = Kit::combine(&[one[1].clone(), one[1].clone()]);
    assert_eq!(twice, Err(SplitError::Twice { id: one[1].id, number: 2 }));

    // Two splits with the same number, by chance or on purpose: the check of the result fails.
    let alike = |kit: &Kit, terms| {
        kit.split_with(SplitId(7), terms, |d| SystemRandom::new().fill(d).map_err(|_| CryptoFailed))
    };
    let one = alike(&kit, terms(2, 3)).unwrap();
    let other = alike(&Kit::generate().unwrap(), terms(2, 3)).unwrap();
    let checksum = Err(SplitError::Checksum(SplitId(7)));
    assert_eq!(Kit::combine(&[one[0].clone(), other[1].clone()]), checksum);
    assert_eq!(Kit::combine(&[one[0].clone(), one[2].clone(), other[1].clone()]), checksum);

    let more = alike(&kit, terms(3, 3)).unwrap();
    assert_eq!(Kit::combine(&[one[0].clone(), more[1].clone()]), checksum);

    let mut altered = one[1].clone();
    altered.values[30] ^= 1;
    assert_eq!(Kit::combine(&[one[0].clone(), altered]), checksum);
    assert!(Kit::combine(&[]).is_err());
}

#[test]
fn a_mistyped_word_of_a_share_is_named() {
    let share = &some_kit().split_with(SplitId(0x2a_5a5a), terms(2, 3), fixed_random()).unwrap()[0];
    let words = share.words();
    assert_eq!(Share::read(&words.join("\n")), Ok(share.clone()));

    for at in 0..SHARE_WORDS {
        let mut wrong = words.map(str::to_owned);
        wrong[at].insert(1, 'q');
        let error = Share::read(&wrong.join(" ")).unwrap_err();
        let KitError::Unknown(crate::word_list::UnknownWord { position, near, .. }) = &error else {
            panic!("{error:?}")
        };
        assert_eq!((*position, near[0]), (at + 1, words[at]), "{error}");

        if at + 1 < SHARE_WORDS && words[at] != words[at + 1] {
            let mut swapped = words;
            swapped.swap(at, at + 1);
            let error = Share::read(&swapped.join(" ")).unwrap_err();
            let KitError::Checksum(suspects) = &error else { panic!("{error:?}") };
            assert!(suspects.contains(&LikelyMistake::Swapped(at + 1)), "{error}");
        }
    }

    let count = KitError::Count { what: "a share", words: 32, given: 31 };
    assert_eq!(Share::read(&words[..31].join(" ")), Err(count));
}

#[test]
fn later_formats_and_impossible_numbers_are_refused() {
    let share = some_kit().split(terms(2, 3)).unwrap().remove(0);
    for wrong in [
        Share { number: 4, ..share.clone() },
        Share { terms: SplitTerms { needed: 1, of: 3 }, ..share.clone() },
        Share { terms: SplitTerms { needed: 4, of: 3 }, ..share.clone() },
    ] {
        let error = Share::read(&wrong.words().join(" ")).unwrap_err();
        assert!(matches!(error, KitError::Split(_)), "{error:?}");
    }

    let later = |bits: u64| {
        let numbers: Vec<u16> =
            share.words().iter().map(|word| crate::word_list::number(word).unwrap()).collect();
        let mut bytes = unpack(&numbers).unwrap();
        for (byte, bits) in bytes[..5].iter_mut().zip(&bits.to_be_bytes()[3..]) {
            *byte |= bits;
        }
        let check = share_checksum(&bytes);
        bytes[COVERED_BYTES..].copy_from_slice(&check);
        let all: Vec<&str> = (0..SHARE_WORDS).map(|at| word_at(&bytes, at)).collect();
        Share::read(&all.join(" "))
    };

    for bits in [1, 8, 0x1_0000, 0x2_0000] {
        let error = later(bits).unwrap_err();
        assert!(matches!(error, KitError::Split(SplitError::Form(_))), "{error:?}");
    }
}

#[test]
fn a_share_is_not_printed_in_logs() {
    let share = &some_kit().split(terms(2, 2)).unwrap()[0];
    assert_eq!(format!("{share:?}"), format!("Share({}, 1, ..)", share.id));
}

/// These shares were also read and combined by an independent program in another language.
const VECTOR: [&str; 3] = [
    "practice ensure afraid accuse will plug inject then oblige cannon scorpion erupt enact horn jewel goat \
     wet route enough gold hurdle trip build wide advice feature antique way oppose century uncle tiger",
    "practice ensure afraid candy firm dune judge erupt fence suffer mystery denial witness park image sure \
     idle runway island physical much pulp witness unit gap negative moral blame keep weekend you screen",
    "practice ensure afraid domain project grape flee chunk train hybrid frame wheel gauge there monitor mosquito \
     wrestle volume garden they fee music garden scheme panel off coral equip electric snake nothing empower",
];
