//! The keys that identify a caller in the per-client limits of [`rookery_base::fairness`].

use crate::Caller;
use rookery_base::fairness::Tenant;
use rookery_base::principal::Principal;
use std::net::IpAddr;

/// One principal at one address. Without logins, only the address distinguishes applications.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientKey(pub Principal, pub IpAddr);

impl From<&Caller> for ClientKey {
    fn from(caller: &Caller) -> Self {
        Self(caller.identity().principal.clone(), caller.identity().remote.address)
    }
}

impl From<&Caller> for Tenant {
    fn from(caller: &Caller) -> Self {
        Self::client(&caller.identity().principal, caller.identity().remote.address)
    }
}
