//! Tests certificate revocation lists, for new and for open connections.

use super::vouching::{CA, Holder};
use super::*;
use crate::tls::options::CRL;
use rcgen::{CertificateRevocationList, CertificateRevocationListParams, IsCa, KeyIdMethod, RevokedCertParams};
use std::fs;

/// A revocation list whose next update was due yesterday.
fn list(ca: &Holder, revoked: &[&Holder]) -> CertificateRevocationList {
    let this_update = (clock::now() - 2 * DAY).into();
    let entry = |holder: &&Holder| RevokedCertParams {
        serial_number: holder.serial.into(),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update,
        next_update: (clock::now() - DAY).into(),
        crl_number: 1u64.into(),
        issuing_distribution_point: None,
        revoked_certs: revoked.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(&ca.issuer).unwrap()
}

#[tokio::test]
async fn a_listed_certificate_anywhere_in_the_path_is_refused() {
    let own = pki();
    let [root, namesake] = [(); 2].map(|()| Holder::new("root", CA, None));
    let upper = Holder::new("upper", CA, Some(&root));
    let lower = Holder::new("lower", CA, Some(&upper));
    let alice = Holder::new("alice", IsCa::NoCa, Some(&lower));
    let keystore = alice.keystore.clone() + &upper.certificate;
    let server = listener(&[(KEY, &keystore)]).unwrap();
    for (case, (trusted, ca, revoked, is_refused)) in [
        (vec![&root], &lower, &alice, true),
        (vec![&root], &root, &upper, true),
        (vec![&lower, &upper, &root], &root, &upper, true),
        (vec![&alice], &lower, &alice, true),
        (vec![&root], &root, &alice, false),
        (vec![&root, &namesake], &namesake, &upper, true),
    ]
    .into_iter()
    .enumerate()
    {
        let trusted: String = trusted.iter().map(|holder| holder.certificate.as_str()).collect();
        let lists = list(&upper, &[]).pem().unwrap() + &list(ca, &[revoked]).pem().unwrap();
        let acceptor = listener(&[(KEY, &own.server), (TRUSTED, &trusted), (CRL, &lists), REQUIRED]).unwrap();
        assert_eq!(user(&acceptor, &[(TRUSTED, &own.ca), (KEY, &keystore)]).await == "refused", is_refused, "{case}");
        assert_eq!(user(&server, &[(TRUSTED, &trusted), (CRL, &lists)]).await == "refused", is_refused, "{case}");
        assert!(acceptor.findings(UnixTime::now())[0].cause.contains("is outdated since"));
    }
}

#[tokio::test]
async fn a_new_list_closes_connections_despite_a_bad_keystore_and_a_bad_list_restores_nothing() {
    let own = pki();
    let root = Holder::new("root", CA, None);
    let [alice, bob] = ["alice", "bob"].map(|name| Holder::new(name, IsCa::NoCa, Some(&root)));
    let [as_alice, as_bob] = [&alice, &bob].map(|holder| [(TRUSTED, own.ca.as_str()), (KEY, &holder.keystore)]);
    let directory = tempfile::tempdir().unwrap();
    let [keys, crl] = ["keys", "crl"].map(|name| directory.path().join(name).display().to_string());
    let empty = list(&root, &[]).pem().unwrap();
    fs::write(&keys, &own.server).and(fs::write(&crl, &empty)).unwrap();
    let acceptor = listener(&[(KEYSTORE, &keys), (TRUSTED, &root.certificate), (CRL, &crl), REQUIRED]).unwrap();
    let (_alice, mut revoked) = connect(&acceptor, "localhost", &as_alice).await.unwrap();
    let (mut client, mut kept) = connect(&acceptor, "localhost", &as_bob).await.unwrap();
    let idle =
        tokio::spawn(
            async move { revoked.stream.read_u8().await.is_err() && revoked.stream.write_u8(1).await.is_err() },
        );
    tokio::task::yield_now().await;
    acceptor.reload();

    fs::write(&keys, "").and(fs::write(&crl, list(&root, &[&alice]).der())).unwrap();
    acceptor.reload();
    assert!(tokio::time::timeout(Duration::from_secs(60), idle).await.unwrap().unwrap());
    client.write_u8(7).await.unwrap();
    assert_eq!(kept.stream.read_u8().await.unwrap(), 7);

    let foreign = list(&Holder::new("root", CA, None), &[]).pem().unwrap();
    for (content, cause) in [("", "no revocation list"), (&empty[..99], "incomplete"), (&foreign, "not signed by")] {
        fs::write(&crl, content).unwrap();
        acceptor.reload();
        assert!(acceptor.findings(UnixTime::now()).iter().any(|finding| finding.cause.contains(cause)), "{cause}");
        assert_eq!([user(&acceptor, &as_alice).await, user(&acceptor, &as_bob).await], ["refused", "CN=bob"]);
    }
    fs::write(&crl, &empty).unwrap();
    acceptor.reload();
    assert_eq!(user(&acceptor, &as_alice).await, "CN=alice");
    fs::write(&crl, foreign + &list(&root, &[&bob]).pem().unwrap()).unwrap();
    acceptor.reload();
    assert_eq!(user(&acceptor, &as_bob).await, "refused");
}

#[tokio::test]
async fn removing_a_client_from_the_truststore_closes_its_connection_even_during_the_handshake() {
    let own = pki();
    let [alice, bob] = ["alice", "bob"].map(|name| Holder::new(name, IsCa::NoCa, None));
    let [as_alice, as_bob] = [&alice, &bob].map(|holder| [(TRUSTED, own.ca.as_str()), (KEY, &holder.keystore)]);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, alice.certificate.clone() + &bob.certificate).unwrap();
    let keys = tempfile::NamedTempFile::new().unwrap();
    fs::write(&keys, &own.server).unwrap();
    let [keystore, truststore] = [&keys, &file].map(|store| store.path().to_str().unwrap());
    let acceptor = listener(&[(KEYSTORE, keystore), (TRUSTSTORE, truststore), REQUIRED]).unwrap();
    // A missing keystore must not delay the removal.
    drop(keys);
    let (_alice, mut removed) = connect(&acceptor, "localhost", &as_alice).await.unwrap();
    let (_bob, mut kept) = connect(&acceptor, "localhost", &as_bob).await.unwrap();
    let get = |name: &str| as_alice.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
    let (near, far) = sockets().await;
    // In TLS 1.3, the client finishes before the server reads its certificate.
    let client = async {
        let stream = ClientTls::new(&get).unwrap().connect("localhost", near).await;
        fs::write(&file, &bob.certificate).unwrap();
        acceptor.reload();
        stream
    };
    let (_late, late) = tokio::join!(client, acceptor.accept(far));
    assert!(late.is_err_and(|error| error.to_string().contains("was removed")));
    assert!(removed.stream.write_u8(1).await.is_err());
    assert!(kept.stream.write_u8(1).await.is_ok());
}

#[tokio::test]
async fn a_connection_stays_open_while_another_entry_of_the_truststore_admits_it() {
    let own = pki();
    let root = Holder::new("root", CA, None);
    let issuer = Holder::new("issuer", CA, Some(&root));
    let alice = Holder::new("alice", IsCa::NoCa, Some(&issuer));
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, &issuer.certificate).unwrap();
    let acceptor = listener(&[(KEY, &own.server), (TRUSTSTORE, file.path().to_str().unwrap()), REQUIRED]).unwrap();
    let (_alice, mut accepted) =
        connect(&acceptor, "localhost", &[(TRUSTED, &own.ca), (KEY, &alice.keystore)]).await.unwrap();
    for (trusted, is_open) in [(&root.certificate, true), (&own.ca, false)] {
        fs::write(&file, trusted).unwrap();
        acceptor.reload();
        assert_eq!(accepted.stream.write_u8(1).await.is_ok(), is_open);
    }
}
