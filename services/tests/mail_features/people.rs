//! Addresses, quotas, filters and passwords of the household.
