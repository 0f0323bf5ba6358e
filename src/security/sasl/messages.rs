//! Parses the messages of the mechanisms. Each parser takes linear time, and returns `None` for a
//! message that is malformed or too long.

use base64::prelude::{BASE64_STANDARD, Engine};

/// The longest PLAIN or SCRAM message. A login keeps copies of it until it completes.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

fn short_text(message: &[u8]) -> Option<&str> {
    str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX)
}

pub(super) fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape_name(escaped: &str) -> Option<String> {
    let is_valid = escaped.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    (is_valid && !escaped.contains('\0')).then(|| escaped.replace("=2C", ",").replace("=3D", "="))
}

fn nonce(attribute: &str) -> Option<&str> {
    attribute.strip_prefix("r=").filter(|nonce| !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic()))
}

fn base64(attribute: &str, prefix: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(attribute.strip_prefix(prefix)?).ok()
}

/// Returns the authorization id of a GS2 header (RFC 5801), which may be empty, and what follows
/// the header. A client that requires channel binding is refused.
fn split_gs2_header(text: &str) -> Option<(String, &str)> {
    let (id, rest) = text.strip_prefix("n,").or_else(|| text.strip_prefix("y,"))?.split_once(',')?;
    let id = if id.is_empty() { id } else { id.strip_prefix("a=")? };
    Some((unescape_name(id)?, rest))
}

pub(super) struct PlainMessage<'a> {
    pub authorization_id: &'a str,
    pub user: &'a str,
    pub password: &'a str,
}

impl<'a> PlainMessage<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let mut fields = short_text(message)?.split('\0');
        let parsed = Self { authorization_id: fields.next()?, user: fields.next()?, password: fields.next()? };
        fields.next().is_none().then_some(parsed)
    }
}

pub(super) struct BearerMessage<'a> {
    pub authorization_id: String,
    pub token: &'a str,
}

impl<'a> BearerMessage<'a> {
    /// Ignores extensions (KIP-342), as Kafka does without a plugin that reads them.
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let (authorization_id, rest) = split_gs2_header(str::from_utf8(message).ok()?)?;
        let mut auth = None;
        for pair in rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01') {
            let (key, value) = pair.split_once('=')?;
            if key == "auth" && auth.replace(value).is_some() {
                return None;
            }
        }
        let (scheme, token) = auth?.split_once(' ')?;
        let is_valid = scheme.eq_ignore_ascii_case("bearer") && authorization_id.len() <= MESSAGE_BYTES_MAX;
        is_valid.then(|| Self { authorization_id, token: token.trim_start_matches(' ') })
    }
}

pub(super) struct ClientFirst<'a> {
    pub gs2_header: &'a str,
    /// The message without its GS2 header.
    pub bare: &'a str,
    pub authorization_id: String,
    pub user: String,
    pub nonce: &'a str,
    /// The user is the id of a delegation token (KIP-48).
    pub is_token: bool,
}

impl<'a> ClientFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let text = short_text(message)?;
        let (authorization_id, bare) = split_gs2_header(text)?;
        let mut attributes = bare.split(',');
        let user = unescape_name(attributes.next()?.strip_prefix("n=")?).filter(|user| !user.is_empty())?;
        let nonce = nonce(attributes.next()?)?;
        let mut is_token = false;
        for extension in attributes {
            if let ("tokenauth", value) = extension.split_once('=')? {
                is_token = value.eq_ignore_ascii_case("true");
            }
        }
        Some(Self { gs2_header: text.strip_suffix(bare)?, bare, authorization_id, user, nonce, is_token })
    }
}

pub(super) struct ServerFirst<'a> {
    pub text: &'a str,
    pub nonce: &'a str,
    pub salt: Vec<u8>,
    pub iterations: i32,
}

impl<'a> ServerFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let text = short_text(message)?;
        let mut attributes = text.split(',');
        let nonce = nonce(attributes.next()?)?;
        let salt = base64(attributes.next()?, "s=")?;
        Some(Self { text, nonce, salt, iterations: attributes.next()?.strip_prefix("i=")?.parse().ok()? })
    }
}

pub(super) struct ClientFinal<'a> {
    pub without_proof: &'a str,
    pub channel_binding: Vec<u8>,
    pub nonce: &'a str,
    pub proof: Vec<u8>,
}

impl<'a> ClientFinal<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = short_text(message)?.rsplit_once(',')?;
        let mut attributes = without_proof.split(',');
        let channel_binding = base64(attributes.next()?, "c=")?;
        Some(Self { without_proof, channel_binding, nonce: nonce(attributes.next()?)?, proof: base64(proof, "p=")? })
    }
}

/// The signature in the server's final message.
pub(super) fn server_signature(message: &[u8]) -> Option<Vec<u8>> {
    base64(short_text(message)?.split(',').next()?, "v=")
}
