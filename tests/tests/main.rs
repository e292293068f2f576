//! Tests of whole homes, of what released versions have stored, and of the source tree.

#![forbid(unsafe_code)]

mod architecture;
mod compose_oracle;
mod faults_under_load;
mod homes;
mod long;
mod released;
mod upgrade;
