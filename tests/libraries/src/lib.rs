//! Cargo builds a library with the features that the selected packages ask for, and builds it again for other ones. Select
//! this package beside any other, and all libraries stay as `make test` has built them.

#![forbid(unsafe_code)]
