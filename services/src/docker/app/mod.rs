//! Apps: several containers, their parts, that lie below one control group and count as one.

pub(super) mod plan;
