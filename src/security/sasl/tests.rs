//! Tests the SASL mechanisms against the RFCs' vectors, known attacks and damaged messages.

use super::client::{ClientCredentials, ClientExchange};
use super::exchange::ScramChallenge;
use super::messages::{BearerMessage, ClientFirst, ServerFirst};
use super::scram::ScramKeys;
use super::testing::*;
use super::*;
use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::FutureExt;
use rand::SeedableRng;
use rand::rngs::StdRng;

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
/// RFC 7677, section 3.
const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const VECTOR: [&str; 4] = [
    "n,,n=user,r=rOprNGfwEbeRWgbNEkqO",
    "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
    "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
    "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
];

impl Fixture {
    fn challenge(&self, first: &[u8]) -> Option<(Vec<u8>, Exchange)> {
        let Step::Continue(response, next) = ScramChallenge::send(&self.server, SHA_256, first, SERVER_NONCE).ok()?
        else {
            panic!("SCRAM has two round trips");
        };
        Some((response, next))
    }

    /// The server's final message, if it accepts both of the client's.
    async fn scram(&self, first: &[u8], last: &[u8]) -> Option<Vec<u8>> {
        match self.challenge(first)?.1.step(&self.server, last, FROM).await {
            Ok(Step::Done(response, _)) => Some(response),
            _ => None,
        }
    }
}

#[tokio::test]
async fn both_sides_of_scram_match_rfc_7677() {
    let [first, challenge, last, signature] = VECTOR.map(str::as_bytes);
    let f = Fixture::new(&[]).unwrap();
    assert_eq!(f.challenge(first).unwrap().0, challenge);
    assert_eq!(f.scram(first, last).await.unwrap(), signature);

    let credentials = ClientCredentials::password(Mechanism::ScramSha256, "user", PASSWORD);
    assert!(!format!("{credentials:?}").contains(PASSWORD));
    let (mut client, sent) = ClientExchange::with_nonce(&credentials, CLIENT_NONCE.into());
    assert_eq!(sent, first);
    for (valid, forged) in [("i=4096", "i=1"), ("i=4096", "i=999999999"), ("r=r", "r=x")] {
        assert!(client.step(VECTOR[1].replace(valid, forged).as_bytes()).is_err());
    }
    assert_eq!(client.step(challenge).unwrap().unwrap(), last);
    assert!(client.step(VECTOR[3].replace("v=6", "v=7").as_bytes()).is_err());
    assert_eq!(client.step(signature), Ok(None));
}

/// CVE-2024-56128. Each proof is valid for its message, so only these checks can refuse it.
#[tokio::test]
async fn the_final_message_must_repeat_the_nonce_and_the_header() {
    let f = Fixture::new(&[]).unwrap();
    for (without_proof, is_accepted) in [
        (format!("c=biws,r={CLIENT_NONCE}{CLIENT_NONCE}{SERVER_NONCE}"), true),
        (format!("c=biws,r=x{CLIENT_NONCE}{SERVER_NONCE}"), false),
        (format!("c=biws,r={CLIENT_NONCE}stale"), false),
        (format!("c=biws,r={SERVER_NONCE}"), false),
        (format!("c=eSws,r={CLIENT_NONCE}{SERVER_NONCE}"), false),
    ] {
        let auth_message = format!("{},{},{without_proof}", &VECTOR[0][3..], VECTOR[1]);
        let proof = ScramKeys::new(SHA_256, &salted()).client_proof(&salted(), &auth_message);
        let last = format!("{without_proof},p={}", BASE64_STANDARD.encode(proof.as_slice()));
        assert_eq!(f.scram(VECTOR[0].as_bytes(), last.as_bytes()).await.is_some(), is_accepted, "{last}");
    }
}

/// CVE-2017-12610, with the examples of RFC 4616.
#[tokio::test]
async fn a_client_cannot_act_as_another_user() {
    let mut f = Fixture::new(&[]).unwrap();
    f.set_password("tim", "tanstaaftanstaaf");
    f.set_password("Kurt", "xipj3plmq");
    for (message, is_accepted) in [
        ("\0tim\0tanstaaftanstaaf", true),
        ("Kurt\0Kurt\0xipj3plmq", true),
        ("Ursel\0Kurt\0xipj3plmq", false),
        ("\0Kurt\0xipj3plmq\0", false),
    ] {
        let step = Exchange::First(Mechanism::Plain).step(&f.server, message.as_bytes(), FROM).await;
        assert_eq!(step.is_ok(), is_accepted, "{message:?}");
    }
    assert!(f.challenge(b"n,a=user,n=user,r=1").is_some());
    assert!(f.challenge(b"n,a=tim,n=user,r=1").is_none());
}

#[tokio::test]
async fn an_unknown_user_gets_the_same_salt_on_every_node_and_cannot_log_in() {
    let salt = |first: &str| {
        let (response, _) = Fixture::new(&[]).unwrap().challenge(first.as_bytes()).unwrap();
        ServerFirst::parse(&response).unwrap().salt
    };
    let decoy = salt("n,,n=x,r=1");
    assert_eq!(decoy.len(), scram::random_salt().len());
    assert_eq!(decoy, salt("n,,n=x,r=2"));
    assert_ne!(decoy, salt("n,,n=y,r=1"));
    assert_ne!(decoy, salt("n,,n=x,r=1,tokenauth=true"));
    let f = Fixture::new(&[]).unwrap();
    assert_eq!(f.scram(b"n,,n=x,r=1", format!("c=biws,r=1{SERVER_NONCE},p=").as_bytes()).await, None);
    assert!(f.login(ClientCredentials::password(Mechanism::ScramSha512, "user", PASSWORD)).await.is_err());
}

#[tokio::test]
async fn names_and_passwords_are_used_as_they_are() {
    let mut f = Fixture::new(&[]).unwrap();
    let user = "CN=é,O==2C";
    f.set_password(user, "I\u{ad}X");
    for mechanism in [Mechanism::Plain, Mechanism::ScramSha256] {
        let login = |password| f.login(ClientCredentials::password(mechanism, user, password));
        assert_eq!(login("I\u{ad}X").await.unwrap().principal.name(), user);
        assert!(login("IX").await.is_err());
    }
}

#[tokio::test]
async fn a_verified_password_skips_the_queue_until_it_is_changed() {
    let mut f = Fixture::new(&[]).unwrap();
    let server = f.server.clone();
    server.verify_password("user", PASSWORD, FROM).await.unwrap();
    let busy = server.credentials.cpu.turn(FROM, "user").await;
    assert!(server.verify_password("user", PASSWORD, FROM).now_or_never().unwrap().is_ok());
    drop(busy);
    let before = server.password_fingerprint("user");
    f.set_password("user", "pen");
    assert!(server.verify_password("user", PASSWORD, FROM).await.is_err());
    assert_ne!(server.password_fingerprint("user"), before);
}

#[tokio::test]
async fn a_password_that_changes_during_a_login_no_longer_counts() {
    let mut f = Fixture::new(&[]).unwrap();
    let server = f.server.clone();
    let (_, scram) = f.challenge(VECTOR[0].as_bytes()).unwrap();
    let busy = server.credentials.cpu.turn(FROM, "user").await;
    let mut plain = Box::pin(server.verify_password("user", PASSWORD, FROM));
    assert!(plain.as_mut().now_or_never().is_none());
    f.set_password("user", "pen");
    drop(busy);
    assert!(plain.await.is_err());
    assert!(scram.step(&server, VECTOR[2].as_bytes(), FROM).await.is_err());
}

#[tokio::test]
async fn plain_accepts_the_users_of_its_listeners_login_module() {
    let module = format!(r#"{PLAIN_MODULE} username="b" /* c */ user_user = "a \"b\";\101\t" user_empty='';"#);
    let f = Fixture::new(&[("listener.name.a.plain.sasl.jaas.config", &module)]).unwrap();
    let password = "a \"b\";A\t";
    assert!(f.server.verify_password("user", password, FROM).await.is_ok());
    for (user, wrong) in [("user", PASSWORD), ("user", "a"), ("empty", "")] {
        assert!(f.server.verify_password(user, wrong, FROM).await.is_err());
    }
    let other = Fixture::new(&[("listener.name.b.plain.sasl.jaas.config", &module)]).unwrap();
    assert!(other.server.verify_password("user", password, FROM).await.is_err());
}

#[test]
fn kerberos_plugins_and_unsigned_tokens_are_refused_at_start() {
    let unterminated = format!("{PLAIN_MODULE} user_a=\"hunter2");
    for (name, value, part) in [
        ("sasl.enabled.mechanisms", "PLAIN,GSSAPI", "Kerberos"),
        ("plain.sasl.server.callback.handler.class", "example.Ldap", "plugins"),
        ("plain.sasl.jaas.config", "example.Ldap required password=hunter2;", "plugins"),
        ("plain.sasl.jaas.config", &unterminated, "one login module"),
        ("sasl.server.max.receive.size", "-1", "positive"),
    ] {
        let error = Fixture::new(&[(&format!("listener.name.a.{name}"), value)]).err().unwrap().to_string();
        assert!(error.contains(name) && error.contains(part) && !error.contains("hunter2"), "{error}");
    }
    let error = Fixture::new(&[("listener.name.a.sasl.enabled.mechanisms", "OAUTHBEARER")]).err().unwrap().to_string();
    assert!(error.contains("jwks.endpoint.url") && error.contains("only signed tokens"), "{error}");
}

#[tokio::test]
async fn damaged_messages_neither_panic_nor_authenticate() {
    // RFC 7628, section 4.1.
    const BEARER: &[u8] = b"n,a=user@example.com,\x01host=server.example.com\x01port=143\x01auth=Bearer vF9d==\x01\x01";
    assert_eq!(BearerMessage::parse(BEARER).unwrap().token, "vF9d==");
    let f = Fixture::new(&[]).unwrap();
    let [first, challenge, last, signature] = VECTOR.map(str::as_bytes);
    for seed in 0..3000 {
        let rng = &mut StdRng::seed_from_u64(seed);
        assert_eq!(f.scram(&damaged(first, rng), last).await, None, "seed {seed}");
        assert_eq!(f.scram(first, &damaged(last, rng)).await, None, "seed {seed}");
        ServerFirst::parse(&damaged(challenge, rng));
        messages::server_signature(&damaged(signature, rng));
        messages::PlainMessage::parse(&damaged(b"a\0a\0b", rng));
        BearerMessage::parse(&damaged(BEARER, rng));
        let text = String::from_utf8_lossy(&damaged(b"a.B required c=\"d\\n\" /**/ e='f';", rng)).into_owned();
        let _ = jaas::parse(&text);
        let user = format!("u{}", text.replace('\0', ""));
        let message = format!("n,,n={},r=1", messages::escape_name(&user));
        assert_eq!(ClientFirst::parse(message.as_bytes()).unwrap().user, user, "seed {seed}");
    }
}
