//! Reading and writing the DNS, and asking how the internet sees the home.

#![forbid(unsafe_code)]
