//! The bodies of `/admin/v1/schemas/subjects`, which Confluent's API has no equivalent of.

use crate::SubjectSummary;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One page of the subjects that the caller may read.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SubjectList {
    pub subjects: Vec<SubjectSummary>,
    /// The number of matching subjects on all pages.
    pub total: usize,
}

/// Two versions of a subject, formatted with one item on each line and compared.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SchemaDiff {
    pub subject: String,
    pub from: i32,
    pub to: i32,
    /// All lines of both versions. References, metadata and rules follow the schema's text.
    pub lines: Vec<SchemaDiffLine>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SchemaDiffLine {
    /// `same`, `removed` or `added`.
    pub change: String,
    /// Without its line end.
    pub text: String,
}
