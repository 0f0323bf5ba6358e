//! Safe wrappers for the X.509 functions of AWS-LC, which `aws-lc-rs` links but does not expose.
//!
//! Each object is owned by one Rust value and is not modified after parsing. AWS-LC locks the
//! caches inside an object, so threads may share it. A failed call leaves the thread's error queue
//! empty, because other users of AWS-LC share that queue.
#![allow(unsafe_code)]

use aws_lc_sys as lc;
use rustls::pki_types::{CertificateDer, IpAddr, ServerName, UnixTime};
use std::ffi::{CStr, c_int, c_long};
use std::ptr::null_mut;

/// Returns `is_ok`, and discards the errors of a failed call.
fn succeeded(is_ok: bool) -> bool {
    if !is_ok {
        // SAFETY: the queue belongs to this thread.
        unsafe { lc::ERR_clear_error() };
    }
    is_ok
}

/// A pointer that is not null, and the function that frees it.
struct Owned<T>(*mut T, unsafe extern "C" fn(*mut T));

impl<T> Owned<T> {
    /// # Safety
    /// `pointer` is null, or an object that the caller owns and that `free` releases.
    unsafe fn new(pointer: *mut T, free: unsafe extern "C" fn(*mut T)) -> Option<Self> {
        succeeded(!pointer.is_null()).then(|| Self(pointer, free))
    }

    /// Parses DER, and refuses trailing bytes.
    ///
    /// # Safety
    /// `d2i` and `free` are AWS-LC's functions for `T`.
    unsafe fn parse(
        der: &[u8],
        d2i: unsafe extern "C" fn(*mut *mut T, *mut *const u8, c_long) -> *mut T,
        free: unsafe extern "C" fn(*mut T),
    ) -> Option<Self> {
        let mut next = der.as_ptr();
        // SAFETY: `d2i` reads within the length, and copies what it keeps.
        let parsed = unsafe { Self::new(d2i(null_mut(), &raw mut next, der.len().try_into().ok()?), free) };
        parsed.filter(|_| next == der.as_ptr_range().end)
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: the contract of `new`.
        unsafe { (self.1)(self.0) }
    }
}

pub(super) struct Certificate {
    pub der: CertificateDer<'static>,
    x509: Owned<lc::X509>,
}

// SAFETY: see the module doc.
unsafe impl Send for Certificate {}
// SAFETY: see the module doc.
unsafe impl Sync for Certificate {}

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Self> {
        // SAFETY: the functions belong to the type.
        let x509 = unsafe { Owned::parse(der, lc::d2i_X509, lc::X509_free) }?;
        Some(Self { der: der.to_vec().into(), x509 })
    }

    /// `CA:TRUE` with a key usage, if any, that includes `keyCertSign`; or a version 1 root.
    pub fn is_ca(&self) -> bool {
        // SAFETY: the object is alive.
        succeeded(unsafe { lc::X509_check_ca(self.x509.0) == 1 })
    }

    /// Whether this certificate's issuer name is the subject of `other`. Checks no signature.
    pub fn names_as_issuer(&self, other: &Self) -> bool {
        // SAFETY: both objects are alive, and a parsed certificate has both names.
        unsafe {
            lc::X509_NAME_cmp(lc::X509_get_issuer_name(self.x509.0), lc::X509_get_subject_name(other.x509.0)) == 0
        }
    }

    /// The public key, or null if its algorithm is unknown. The certificate owns the key.
    fn key(&self) -> *mut lc::EVP_PKEY {
        // SAFETY: the object is alive.
        unsafe { lc::X509_get0_pubkey(self.x509.0) }
    }

    pub fn is_signed_by(&self, issuer: &Self) -> bool {
        // SAFETY: both objects are alive, and the key is not null.
        succeeded(!issuer.key().is_null() && unsafe { lc::X509_verify(self.x509.0, issuer.key()) == 1 })
    }

    pub fn has_strong_key(&self) -> bool {
        let key = self.key();
        // SAFETY: the key is alive and not null.
        succeeded(!key.is_null())
            && matches!(
                unsafe { (lc::EVP_PKEY_id(key), lc::EVP_PKEY_bits(key)) },
                (lc::EVP_PKEY_RSA | lc::EVP_PKEY_RSA_PSS, 2047..=8192)
                    | (lc::EVP_PKEY_EC, 256..)
                    | (lc::EVP_PKEY_ED25519, _)
            )
    }

    pub fn is_signed_with_sha1(&self) -> bool {
        // SAFETY: the object is alive.
        let algorithm = unsafe { lc::X509_get_signature_nid(self.x509.0) };
        [lc::NID_sha1WithRSAEncryption, lc::NID_sha1WithRSA, lc::NID_ecdsa_with_SHA1].contains(&algorithm)
    }

    /// Whether the certificate names `host`. With `allows_common_name`, the CN counts if the
    /// certificate has no alternative DNS name.
    pub fn is_for_host(&self, host: &ServerName<'_>, allows_common_name: bool) -> bool {
        let flags = if allows_common_name { 0 } else { lc::X509_CHECK_FLAG_NEVER_CHECK_SUBJECT.unsigned_abs() };
        // SAFETY: the object is alive, and the length is that of the slice.
        let has_address = |ip: &[u8]| unsafe { lc::X509_check_ip(self.x509.0, ip.as_ptr(), ip.len(), 0) == 1 };
        match host {
            ServerName::DnsName(name) => {
                let name = name.as_ref().trim_end_matches('.');
                // SAFETY: as above. A `DnsName` is never empty, which would mean a C string.
                unsafe { lc::X509_check_host(self.x509.0, name.as_ptr().cast(), name.len(), flags, null_mut()) == 1 }
            }
            ServerName::IpAddress(IpAddr::V4(address)) => has_address(address.as_ref()),
            ServerName::IpAddress(IpAddr::V6(address)) => has_address(address.as_ref()),
            _ => false,
        }
    }
}

/// A certificate revocation list.
pub(super) struct Crl(Owned<lc::X509_CRL>);

// SAFETY: see the module doc.
unsafe impl Send for Crl {}
// SAFETY: see the module doc.
unsafe impl Sync for Crl {}

impl Crl {
    pub fn parse(der: &[u8]) -> Option<Self> {
        // SAFETY: the functions belong to the type.
        unsafe { Owned::parse(der, lc::d2i_X509_CRL, lc::X509_CRL_free) }.map(Self)
    }

    pub fn names_as_issuer(&self, other: &Certificate) -> bool {
        // SAFETY: both objects are alive and have these names.
        unsafe { lc::X509_NAME_cmp(lc::X509_CRL_get_issuer(self.0.0), lc::X509_get_subject_name(other.x509.0)) == 0 }
    }

    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        // SAFETY: both objects are alive, and the key is not null.
        succeeded(!issuer.key().is_null() && unsafe { lc::X509_CRL_verify(self.0.0, issuer.key()) == 1 })
    }

    /// Whether the list revokes the certificate, by its issuer's name and serial number.
    pub fn lists(&self, certificate: &Certificate) -> bool {
        let mut entry = null_mut();
        // SAFETY: both objects are alive. The list owns `entry`.
        unsafe { lc::X509_CRL_get0_by_cert(self.0.0, &raw mut entry, certificate.x509.0) != 0 }
    }
}

/// Why a path is invalid.
pub(super) struct PathError<'a> {
    /// One of `X509_V_ERR_*`.
    pub code: c_int,
    pub certificate: &'a Certificate,
}

impl PathError<'_> {
    pub fn text(&self) -> String {
        // SAFETY: the function returns a static C string for every code.
        unsafe { CStr::from_ptr(lc::X509_verify_cert_error_string(self.code.into())) }.to_string_lossy().into_owned()
    }
}

/// Builds and validates a path from `leaf` through any of `issuers` to `anchor` (RFC 5280,
/// section 6), and returns it in that order. Checks neither the leaf's purpose nor revocation.
pub(super) fn validate<'a>(
    leaf: &'a Certificate,
    issuers: &'a [Certificate],
    anchor: &'a Certificate,
    common_name_is_host: bool,
    now: UnixTime,
) -> Result<Vec<&'a Certificate>, PathError<'a>> {
    const FLAGS: c_int = lc::X509_V_FLAG_PARTIAL_CHAIN | lc::X509_V_FLAG_TRUSTED_FIRST | lc::X509_V_FLAG_POLICY_CHECK;
    let failed = || PathError { code: lc::X509_V_ERR_UNSPECIFIED, certificate: leaf };
    let find = |x509: *mut lc::X509| [leaf, anchor].into_iter().chain(issuers).find(|known| known.x509.0 == x509);
    // SAFETY: the stacks borrow certificates that outlive this call, and free only themselves. The
    // context borrows the store and the stacks, and is declared last, so it is dropped first.
    unsafe {
        let stack = |certificates: &[Certificate]| {
            let stack = Owned::new(lc::OPENSSL_sk_new_null(), lc::OPENSSL_sk_free)?;
            certificates.iter().all(|item| lc::OPENSSL_sk_push(stack.0, item.x509.0.cast()) != 0).then_some(stack)
        };
        let untrusted = stack(issuers).ok_or_else(failed)?;
        let trusted = stack(std::slice::from_ref(anchor)).ok_or_else(failed)?;
        let store = Owned::new(lc::X509_STORE_new(), lc::X509_STORE_free).ok_or_else(failed)?;
        let context = Owned::new(lc::X509_STORE_CTX_new(), lc::X509_STORE_CTX_free).ok_or_else(failed)?;
        if lc::X509_STORE_CTX_init(context.0, store.0, leaf.x509.0, untrusted.0.cast()) != 1 {
            return Err(failed());
        }
        lc::X509_STORE_CTX_set0_trusted_stack(context.0, trusted.0.cast());
        lc::X509_STORE_CTX_set_flags(context.0, FLAGS.unsigned_abs().into());
        lc::X509_STORE_CTX_set_time_posix(context.0, 0, now.as_secs().cast_signed());
        lc::X509_STORE_CTX_set_verify_cb(context.0, Some(exempt_anchor));
        if !common_name_is_host {
            // Otherwise a user name with a dot must satisfy the constraints on DNS names.
            let flags = lc::X509_CHECK_FLAG_NEVER_CHECK_SUBJECT.unsigned_abs();
            lc::X509_VERIFY_PARAM_set_hostflags(lc::X509_STORE_CTX_get0_param(context.0), flags);
        }
        if !succeeded(lc::X509_verify_cert(context.0) == 1) {
            let certificate = find(lc::X509_STORE_CTX_get_current_cert(context.0)).unwrap_or(leaf);
            return Err(PathError { code: lc::X509_STORE_CTX_get_error(context.0), certificate });
        }
        let path: *const lc::OPENSSL_STACK = lc::X509_STORE_CTX_get0_chain(context.0).cast();
        (0..lc::OPENSSL_sk_num(path)).map(|at| find(lc::OPENSSL_sk_value(path, at).cast()).ok_or_else(failed)).collect()
    }
}

/// The callback that waives some errors of the trust anchor. In RFC 5280 and in Java, the dates and
/// unknown extensions of a trusted CA do not count.
unsafe extern "C" fn exempt_anchor(is_ok: c_int, context: *mut lc::X509_STORE_CTX) -> c_int {
    const EXEMPT: [c_int; 3] = [
        lc::X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION,
        lc::X509_V_ERR_CERT_HAS_EXPIRED,
        lc::X509_V_ERR_CERT_NOT_YET_VALID,
    ];
    // SAFETY: AWS-LC passes the context that it is validating.
    unsafe {
        let depth = lc::X509_STORE_CTX_get_error_depth(context);
        let length = lc::OPENSSL_sk_num(lc::X509_STORE_CTX_get0_chain(context).cast());
        let is_anchor = depth > 0 && depth as usize + 1 == length;
        c_int::from(is_ok == 1 || (is_anchor && EXEMPT.contains(&lc::X509_STORE_CTX_get_error(context))))
    }
}
