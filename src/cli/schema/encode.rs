//! `produce --schema`: encodes JSON with schemas that are fetched once, before the first line.

use super::{announce_alias, fetch, qualify, subject, version, versions_path};
use crate::address::ClusterAddress;
use crate::exit::WrongUsage;
use crate::http::HttpAddress;
use crate::producer::NewRecord;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Args;
use rookery_schema::{Format, Schema, wire};
use tokio::task::spawn_blocking;

#[derive(Args, Clone)]
pub struct SchemaFlags {
    /// Values are JSON: encode them with this subject's schema
    #[arg(long, value_name = "SUBJECT", value_parser = subject)]
    schema: Option<String>,
    /// Version of --schema [default: latest]
    #[arg(long, value_name = "VERSION", requires = "schema", value_parser = version)]
    schema_version: Option<String>,
    /// Protobuf message of --schema [default: the first]
    #[arg(long, value_name = "NAME", requires = "schema")]
    schema_message: Option<String>,
    /// Keys are JSON: encode them with this subject's latest schema
    #[arg(long, value_name = "SUBJECT", value_parser = subject)]
    key_schema: Option<String>,
}

/// Encodes JSON keys and values with their schemas. The default changes no record.
#[derive(Default)]
pub struct Encoder {
    key: Option<WriterSchema>,
    value: Option<WriterSchema>,
}

impl Encoder {
    /// Fetches the schemas. Sends no request unless a flag names a subject.
    pub async fn load(flags: SchemaFlags, topic: &str, cluster: &ClusterAddress, http: HttpAddress) -> Result<Self> {
        if flags.schema.is_none() && flags.key_schema.is_none() {
            return Ok(Self::default());
        }
        let context = fetch::topic_context(&mut cluster.clone().client(), topic).await;
        spawn_blocking(move || Self::fetch(&flags, &context, &http)).await?
    }

    fn fetch(flags: &SchemaFlags, context: &str, http: &HttpAddress) -> Result<Self> {
        let load = |subject: &Option<String>, version: Option<&str>, message: Option<&str>| {
            let Some(subject) = subject else { return Ok(None) };
            let subject = qualify(context, subject);
            WriterSchema::load(http, &subject, version, message).map(Some).with_context(|| format!("subject {subject}"))
        };
        Ok(Self {
            key: load(&flags.key_schema, None, None)?,
            value: load(&flags.schema, flags.schema_version.as_deref(), flags.schema_message.as_deref())?,
        })
    }

    pub fn encodes(&self, part: wire::Part) -> bool {
        if part == wire::Part::Key { self.key.is_some() } else { self.value.is_some() }
    }

    /// Encodes the record in place. A null key or value stays null.
    pub fn encode(&self, record: &mut NewRecord) -> Result<()> {
        let parts =
            [(wire::Part::Key, &self.key, &mut record.key), (wire::Part::Value, &self.value, &mut record.value)];
        for (part, schema, data) in parts {
            if let (Some(schema), Some(data)) = (schema, data) {
                let mismatch = || format!("the {} does not match schema {}", part.name(), schema.id);
                *data = schema.encode(data).with_context(mismatch)?;
                // An id in a header would take precedence over the new one.
                record.headers.retain(|header| header.key.as_str() != part.header());
            }
        }
        Ok(())
    }
}

struct WriterSchema {
    id: i32,
    schema: Schema,
    message: Vec<u32>,
}

impl WriterSchema {
    fn load(http: &HttpAddress, subject: &str, version: Option<&str>, message: Option<&str>) -> Result<Self> {
        let body = fetch::body(http, &format!("{}/{}", versions_path(subject), version.unwrap_or("latest")))?;
        announce_alias(subject, &body);
        let schema = fetch::parse(http, &body)?;
        let applies = message.is_none() || schema.format() == Format::Protobuf;
        ensure!(applies, WrongUsage("--schema-message needs a Protobuf schema".to_owned()));
        let message = schema.message_indexes(message).map_err(|error| WrongUsage(error.to_string()))?;
        Ok(Self { id: body.id.context("the response has no id")?, schema, message })
    }

    fn encode(&self, json: &[u8]) -> Result<Bytes> {
        // Concatenated files keep their byte-order marks.
        let json = std::str::from_utf8(json).context("JSON must be UTF-8")?.trim_start_matches('\u{feff}');
        Ok(wire::frame(self.id, &self.message, &self.schema.encode(&self.message, json)?).into())
    }
}
