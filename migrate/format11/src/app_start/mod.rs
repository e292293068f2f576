//! Decides which parts of an app start now: in the order of `depends_on`, and again after an end as `restart` says.

mod relations;
