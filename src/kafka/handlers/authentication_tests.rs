//! The SASL and token APIs on an anonymous connection. `tests/it/authentication.rs` logs in.

use super::*;

/// Sends one version of `key` and checks the response, if it is a SASL or token API.
pub(super) async fn as_anonymous(f: &Fixture, key: ApiKey, version: i16) {
    let illegal = ErrorCode::IllegalSaslState.code();
    let not_allowed = ErrorCode::DelegationTokenRequestNotAllowed.code();
    match key {
        ApiKey::SaslHandshake => {
            assert_eq!(f.request(version, &wire::SaslHandshakeRequest::default()).await.unwrap().error_code, illegal)
        }
        ApiKey::SaslAuthenticate => {
            assert_eq!(f.request(version, &wire::SaslAuthenticateRequest::default()).await.unwrap().error_code, illegal)
        }
        ApiKey::DescribeUserScramCredentials => assert_eq!(
            f.request(version, &wire::DescribeUserScramCredentialsRequest::default()).await.unwrap().error_code,
            0
        ),
        ApiKey::CreateDelegationToken => assert_eq!(
            f.request(version, &wire::CreateDelegationTokenRequest::default()).await.unwrap().error_code,
            not_allowed
        ),
        ApiKey::RenewDelegationToken => assert_eq!(
            f.request(version, &wire::RenewDelegationTokenRequest::default()).await.unwrap().error_code,
            not_allowed
        ),
        ApiKey::ExpireDelegationToken => assert_eq!(
            f.request(version, &wire::ExpireDelegationTokenRequest::default()).await.unwrap().error_code,
            not_allowed
        ),
        ApiKey::DescribeDelegationToken => assert_eq!(
            f.request(version, &wire::DescribeDelegationTokenRequest::default()).await.unwrap().error_code,
            not_allowed
        ),
        ApiKey::AlterUserScramCredentials => {
            let request =
                wire::AlterUserScramCredentialsRequest { deletions: vec![Default::default()], ..Default::default() };
            assert_eq!(
                f.request_after_empty(version, &request).await.results[0].error_code,
                ErrorCode::UnsupportedSaslMechanism.code()
            );
        }
        _ => {}
    }
}
