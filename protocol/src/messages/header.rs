//! Request and response headers.
//!
//! A request header has version 2 if the request is flexible, and otherwise version 1. Version 2
//! ends with tagged fields, but keeps the client id in the classic form. A response header has
//! version 1 if the response is flexible, and otherwise version 0. An ApiVersions response always
//! has header version 0, so that a client can read the response to a version that the broker does
//! not support (KIP-511).

use bytes::{Buf, Bytes};
use smol_str::SmolStr;

use super::{ApiKey, Message, Request, Response, ResponseKind};
use crate::codec::{DecodeError, Decoder, EncodeError, Encoder, Layout, Segments, Value};

const CLASSIC: Layout = Layout { version: 1, flexible: false, nullable: true };

/// The header of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API key, which may be unknown to [`ApiKey`].
    pub api_key: i16,
    /// The API version.
    pub api_version: i16,
    /// Chosen by the client, repeated in the response.
    pub correlation_id: i32,
    /// The client's `client.id`.
    pub client_id: Option<SmolStr>,
}

impl RequestHeader {
    /// Reads the API key, version and correlation id. This part is the same in every header
    /// version, so it works for unknown keys and versions, and is enough to respond to a newer
    /// ApiVersions request. `client_id` is left `None`.
    pub fn peek(mut frame: &[u8]) -> Result<Self, DecodeError> {
        if frame.len() < 8 {
            return Err(DecodeError::Truncated { offset: 0, needed: 8, remaining: frame.len() });
        }
        let (api_key, api_version) = (frame.get_i16(), frame.get_i16());
        Ok(Self { api_key, api_version, correlation_id: frame.get_i32(), client_id: None })
    }

    /// Reads the header, leaving `input` at the body. An unknown API key is an error, because its
    /// header version is unknown too.
    pub fn decode(input: &mut Decoder) -> Result<(ApiKey, Self), DecodeError> {
        let (api_key, api_version, correlation_id) = (input.i16()?, input.i16()?, input.i32()?);
        let key = ApiKey::try_from(api_key)?;
        let client_id = Value::read(input, CLASSIC)?;
        if key.is_flexible(api_version) {
            input.tagged_fields(|_, _| Ok(false))?;
        }
        Ok((key, Self { api_key, api_version, correlation_id, client_id }))
    }

    /// Writes the header in the header version that its API key and version require.
    pub fn encode(&self, out: &mut Encoder) -> Result<(), EncodeError> {
        out.i16(self.api_key);
        out.i16(self.api_version);
        out.i32(self.correlation_id);
        self.client_id.write(out, CLASSIC)?;
        if ApiKey::try_from(self.api_key).is_ok_and(|key| key.is_flexible(self.api_version)) {
            out.uvarint(0);
        }
        Ok(())
    }
}

/// The header of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseHeader {
    /// The correlation id of the request.
    pub correlation_id: i32,
}

impl ResponseHeader {
    fn is_flexible(key: ApiKey, version: i16) -> bool {
        key != ApiKey::ApiVersions && key.is_flexible(version)
    }

    /// Reads the header of a response to `key` in `version`, leaving `input` at the body.
    pub fn decode(key: ApiKey, version: i16, input: &mut Decoder) -> Result<Self, DecodeError> {
        let correlation_id = input.i32()?;
        if Self::is_flexible(key, version) {
            input.tagged_fields(|_, _| Ok(false))?;
        }
        Ok(Self { correlation_id })
    }

    /// Writes the header of a response to `key` in `version`.
    pub fn encode(self, key: ApiKey, version: i16, out: &mut Encoder) {
        out.i32(self.correlation_id);
        if Self::is_flexible(key, version) {
            out.uvarint(0);
        }
    }
}

/// Encodes a complete request frame: length, header and body.
pub fn request_frame<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<Segments, EncodeError> {
    let mut out = Encoder::for_frame();
    let client_id = client_id.map(SmolStr::new);
    RequestHeader { api_key: R::KEY as i16, api_version: version, correlation_id, client_id }.encode(&mut out)?;
    request.encode(version, &mut out)?;
    out.into_frame()
}

/// Encodes a complete response frame: length, header and body. `version` is the request's version.
pub fn response_frame(response: &ResponseKind, version: i16, correlation_id: i32) -> Result<Segments, EncodeError> {
    let mut out = Encoder::for_frame();
    ResponseHeader { correlation_id }.encode(response.key(), version, &mut out);
    response.encode(version, &mut out)?;
    out.into_frame()
}

/// Decodes the response to a request of type `R`. `frame` excludes the length prefix.
pub fn read_response<R: Request>(frame: Bytes, version: i16) -> Result<(ResponseHeader, R::Response), DecodeError> {
    let mut input = Decoder::new(frame);
    let header = ResponseHeader::decode(R::Response::KEY, version, &mut input)?;
    Ok((header, R::Response::decode(version, &mut input)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, RequestKind};

    #[test]
    fn a_flexible_request_keeps_the_client_id_classic() {
        let request = MetadataRequest { topics: None, ..Default::default() };
        let frame = request_frame(&request, 9, 5, Some("me")).expect("fits").into_bytes();
        let body = [0, 1, 0, 0, 0];
        let golden = [&[0, 0, 0, 18, 0, 3, 0, 9, 0, 0, 0, 5, 0, 2, b'm', b'e', 0][..], &body].concat();
        assert_eq!(frame, golden);

        let mut input = Decoder::new(frame.slice(4..));
        let (key, header) = RequestHeader::decode(&mut input).expect("valid");
        assert_eq!((key, header.correlation_id, header.client_id.as_deref()), (ApiKey::Metadata, 5, Some("me")));
        assert_eq!(RequestKind::decode(key, header.api_version, &mut input), Ok(request.into()));
        assert_eq!(input.remaining(), 0);
    }

    #[test]
    fn api_versions_answers_with_a_classic_header() {
        let response = ApiVersionsResponse { error_code: 35, ..Default::default() };
        let frame = response_frame(&response.clone().into(), 3, 7).expect("fits").into_bytes();
        assert_eq!(frame, [0, 0, 0, 12, 0, 0, 0, 7, 0, 35, 1, 0, 0, 0, 0, 0][..]);
        let (header, read) = read_response::<ApiVersionsRequest>(frame.slice(4..), 3).expect("valid");
        assert_eq!((header.correlation_id, read), (7, response));
    }

    #[test]
    fn the_start_of_any_header_can_be_read() {
        let header = RequestHeader::peek(&[0, 18, 0, 99, 0, 0, 0, 1, 0xff, 0xff]).expect("long enough");
        assert_eq!((header.api_key, header.api_version, header.correlation_id), (18, 99, 1));
        assert!(RequestHeader::peek(&[0, 18, 0, 99, 0, 0, 0]).is_err());
    }
}
