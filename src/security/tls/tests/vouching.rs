//! Tests which certificates may act as issuers (*vouch* for others), in each use of a truststore.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

pub(super) const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

/// A key with a certificate for `localhost`.
pub(super) struct Holder {
    pub certificate: String,
    /// The key, the certificate and the issuer's certificate, in PEM.
    pub keystore: String,
    pub issuer: Issuer<'static, KeyPair>,
    pub serial: u64,
}

impl Holder {
    pub fn new(name: &str, is_ca: IsCa, signer: Option<&Holder>) -> Self {
        Self::with(name, signer, |params| params.is_ca = is_ca)
    }

    pub fn with(name: &str, signer: Option<&Holder>, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let serial = rand::random::<u64>();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.into());
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let signed = signer.map_or_else(|| params.self_signed(&key), |signer| params.signed_by(&key, &signer.issuer));
        let certificate = signed.unwrap().pem();
        let keystore = key.serialize_pem() + &certificate + signer.map_or("", |signer| &signer.certificate);
        Self { certificate, keystore, issuer: Issuer::new(params, key), serial }
    }
}

/// Whether a listener, a client, a client that skips the host name and an HTTPS client admit it.
async fn admitted(truststore: &str, holder: &Holder) -> [bool; 4] {
    let own = pki();
    let trusting = listener(&[(KEY, &own.server), (TRUSTED, truststore), REQUIRED]).unwrap();
    let server = listener(&[(KEY, &holder.keystore)]).unwrap();
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://localhost:{}", socket.local_addr().unwrap().port());
    let tls = ClientTls::new(&|name| (name == TRUSTED).then(|| truststore.to_owned())).unwrap();
    let agent = tls.http_agent(ureq::Agent::config_builder().proxy(None).build());
    let request = tokio::task::spawn_blocking(move || agent.get(url).call().is_ok());
    let mut accepted = server.accept(socket.accept().await.unwrap().0).await;
    if let Ok(Accepted { stream, .. }) = &mut accepted {
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        stream.flush().await.unwrap();
    }
    [
        user(&trusting, &[(TRUSTED, &own.ca), (KEY, &holder.keystore)]).await != "refused",
        user(&server, &[(TRUSTED, truststore)]).await != "refused",
        user(&server, &[(TRUSTED, truststore), ("ssl.endpoint.identification.algorithm", "")]).await != "refused",
        request.await.unwrap(),
    ]
}

#[tokio::test]
async fn only_a_ca_vouches_for_others() {
    let root = Holder::new("root", CA, None);
    for (is_ca, usages, vouches) in [
        (IsCa::NoCa, vec![], false),
        (IsCa::ExplicitNoCa, vec![], false),
        (IsCa::ExplicitNoCa, vec![KeyUsagePurpose::KeyCertSign], false),
        (CA, vec![KeyUsagePurpose::DigitalSignature], false),
        (CA, vec![], true),
    ] {
        for signer in [None, Some(&root)] {
            let partner = Holder::with("partner", signer, |params| {
                params.is_ca = is_ca;
                params.key_usages.clone_from(&usages);
            });
            let admin = Holder::new("admin", IsCa::NoCa, Some(&partner));
            let case = format!("{is_ca:?} {usages:?}");
            assert_eq!(admitted(&partner.certificate, &partner).await, [true; 4], "{case}");
            assert_eq!(admitted(&partner.certificate, &admin).await, [vouches; 4], "{case}");
            assert_eq!(admitted(&root.certificate, &admin).await, [vouches && signer.is_some(); 4], "{case}");
            assert_eq!(
                admitted(&partner.certificate, &Holder::new("partner", is_ca, signer)).await,
                [false; 4],
                "{case}"
            );
        }
    }
}

#[tokio::test]
async fn a_path_length_holds_if_a_certificate_has_the_name_of_its_issuer() {
    let issue = |name: &str, is_ca: IsCa, signer: &Holder| {
        Holder::with(name, Some(signer), |params| {
            params.is_ca = is_ca;
            params.use_authority_key_identifier_extension = true;
        })
    };
    let root = Holder::new("root", CA, None);
    for (upper_name, leaf_name) in [("upper", "alice"), ("root", "alice"), ("upper", "lower")] {
        for limit in [0, 1] {
            let upper = issue(upper_name, IsCa::Ca(BasicConstraints::Constrained(limit)), &root);
            let mut leaf = issue(leaf_name, IsCa::ExplicitNoCa, &issue("lower", CA, &upper));
            leaf.keystore += &upper.certificate;
            let server = listener(&[(KEY, &root.keystore), (TRUSTED, &root.certificate), REQUIRED]).unwrap();
            let (_, accepted) = present(&server, &leaf.keystore, &leaf.keystore, &rustls::version::TLS13).await;
            assert_eq!(accepted.is_ok(), limit == 1, "{upper_name} {leaf_name}");
        }
    }
}

#[tokio::test]
async fn two_trusted_cas_may_have_one_name() {
    let [old, new, foreign] = [(); 3].map(|()| Holder::new("root", CA, None));
    let truststore = old.certificate.clone() + &new.certificate;
    for (ca, expected) in [(&old, true), (&new, true), (&foreign, false)] {
        assert_eq!(admitted(&truststore, &Holder::new("alice", IsCa::NoCa, Some(ca))).await, [expected; 4]);
    }
}

#[tokio::test]
async fn an_intermediate_ca_for_another_purpose_vouches_for_no_server() {
    let root = Holder::new("root", CA, None);
    let issuer = Holder::with("issuer", Some(&root), |params| {
        params.is_ca = CA;
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    });
    let alice = Holder::new("alice", IsCa::NoCa, Some(&issuer));
    assert_eq!(admitted(&root.certificate, &alice).await, [true, false, false, false]);
}

#[tokio::test]
async fn dns_constraints_apply_to_a_common_name_only_as_a_host_name() {
    let root = Holder::with("root", None, |params| {
        params.is_ca = CA;
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("a.example".to_owned())];
        params.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: vec![] });
        params.custom_extensions.push(rcgen::CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]));
        params.custom_extensions[0].set_criticality(true);
    });
    let holder = Holder::with("b.example", Some(&root), |params| params.subject_alt_names.clear());
    assert!(admitted(&root.certificate, &holder).await[0]);
    let server = listener(&[(KEY, &holder.keystore)]).unwrap();
    assert!(connect(&server, "b.example", &[(TRUSTED, &root.certificate)]).await.is_err());
}

#[test]
fn only_a_trusted_ca_is_exempt_from_expiry() {
    let root = Holder::new("root", CA, None);
    let expired = Holder::with("expired", Some(&root), |params| {
        params.is_ca = CA;
        params.not_after = (clock::now() - DAY).into();
    });
    let alice = Holder::new("alice", IsCa::NoCa, Some(&expired));
    let der = |holder: &Holder| CertificateDer::from_pem_slice(holder.certificate.as_bytes()).unwrap();
    for (trusted, leaf, is_valid) in [(&expired, &alice, true), (&root, &alice, false), (&expired, &expired, false)] {
        let trust = trust::Trust::new(vec![x509::Certificate::parse(&der(trusted)).unwrap()]);
        let outcome = trust.verify(&der(leaf), &[der(&expired)], trust::Purpose::Client, None, UnixTime::now());
        assert_eq!(outcome.err().map(|why| why.kind), (!is_valid).then_some(rustls::CertificateError::Expired));
    }
}

#[tokio::test]
async fn a_trusted_certificate_is_refused_without_its_key() {
    let [alice, other] = ["alice", "other"].map(|name| Holder::new(name, IsCa::NoCa, None));
    let acceptor = listener(&[(KEY, &other.keystore), (TRUSTED, &alice.certificate), REQUIRED]).unwrap();
    for version in rustls::ALL_VERSIONS {
        for signer in [&alice, &other] {
            let (_, server) = present(&acceptor, &alice.certificate, &signer.keystore, version).await;
            assert_eq!(server.is_ok(), signer.serial == alice.serial, "{version:?}");
        }
    }
}

/// A handshake by a client that checks neither its own certificate nor the server's.
pub(super) async fn present(
    acceptor: &Acceptor,
    chain: &str,
    key: &str,
    version: &'static rustls::SupportedProtocolVersion,
) -> (std::io::Result<TlsStream>, Result<Accepted, HandshakeError>) {
    let provider = options::provider();
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).map(Result::unwrap).collect();
    let key = provider.key_provider.load_private_key(PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap();
    let algorithms = provider.signature_verification_algorithms;
    let config = rustls::ClientConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[version])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier::ServerVerifier {
            trust: None,
            checks_host: false,
            algorithms,
        }))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))));
    let (near, far) = sockets().await;
    tokio::join!(TlsStream::connect(config.into(), "localhost".try_into().unwrap(), near), acceptor.accept(far))
}
