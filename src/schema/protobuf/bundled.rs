//! The `.proto` files that serializers import without registering them.
//!
//! They are never served, since clients have their own. So they declare only names and numbers.

use super::source::Source;
use crate::SchemaError;
use prost::Message;
use prost_reflect::{DescriptorPool, FileDescriptor};

pub const DESCRIPTOR: &str = "google/protobuf/descriptor.proto";

/// Whether a schema can import the path `name` without a reference.
pub fn is_bundled_import(name: &str) -> bool {
    well_known(name).is_some() || text(name).is_some()
}

/// A file under `google/protobuf/` that the linker provides.
pub fn well_known(name: &str) -> Option<FileDescriptor> {
    DescriptorPool::global().get_file_by_name(name)
}

pub fn source(name: &str) -> Option<Result<Source, SchemaError>> {
    match well_known(name) {
        Some(_) if name == DESCRIPTOR => Some(descriptor()),
        Some(file) => Some(Source::descriptor(file.encode_to_vec())),
        None => text(name).map(|text| Source::read(&text)),
    }
}

/// `descriptor.proto` with a current `FeatureSet`. That of the linker (`prost-reflect`) predates
/// edition 2023, and has another number for `NONE`.
pub fn descriptor() -> Result<Source, SchemaError> {
    let mut file = well_known(DESCRIPTOR).map(|file| file.file_descriptor_proto().clone()).unwrap_or_default();
    file.message_type.retain(|message| message.name() != "FeatureSet");
    file.message_type.extend(Source::read(FEATURE_SET)?.file.message_type);
    Source::descriptor(file.encode_to_vec())
}

fn text(name: &str) -> Option<String> {
    let (_, body) = FILES.iter().find(|(path, _)| name.strip_suffix(".proto") == Some(path))?;
    if name.ends_with("_features.proto") {
        return Some(format!("package pb; import '{DESCRIPTOR}'; {body}"));
    }
    Some(format!("syntax = 'proto3'; package {}; {body}", name.rsplit_once('/')?.0.replace('/', ".")))
}

const FEATURE_SET: &str = "message FeatureSet { extensions 1000 to 10000;
    optional FieldPresence field_presence = 1; optional EnumType enum_type = 2;
    optional RepeatedFieldEncoding repeated_field_encoding = 3; optional Utf8Validation utf8_validation = 4;
    optional MessageEncoding message_encoding = 5; optional JsonFormat json_format = 6;
    optional EnforceNamingStyle enforce_naming_style = 7;
    optional VisibilityFeature.DefaultSymbolVisibility default_symbol_visibility = 8;
    enum FieldPresence { FIELD_PRESENCE_UNKNOWN = 0; EXPLICIT = 1; IMPLICIT = 2; LEGACY_REQUIRED = 3; }
    enum EnumType { ENUM_TYPE_UNKNOWN = 0; OPEN = 1; CLOSED = 2; }
    enum RepeatedFieldEncoding { REPEATED_FIELD_ENCODING_UNKNOWN = 0; PACKED = 1; EXPANDED = 2; }
    enum Utf8Validation { UTF8_VALIDATION_UNKNOWN = 0; VERIFY = 2; NONE = 3; }
    enum MessageEncoding { MESSAGE_ENCODING_UNKNOWN = 0; LENGTH_PREFIXED = 1; DELIMITED = 2; }
    enum JsonFormat { JSON_FORMAT_UNKNOWN = 0; ALLOW = 1; LEGACY_BEST_EFFORT = 2; }
    enum EnforceNamingStyle { ENFORCE_NAMING_STYLE_UNKNOWN = 0; STYLE2024 = 1; STYLE_LEGACY = 2; STYLE2026 = 3; }
    message VisibilityFeature { enum DefaultSymbolVisibility { DEFAULT_SYMBOL_VISIBILITY_UNKNOWN = 0;
      EXPORT_ALL = 1; EXPORT_TOP_LEVEL = 2; LOCAL_ALL = 3; STRICT = 4; } } }";

/// The path and the body of each file. The folder is its package, except for the features of a
/// language.
pub const FILES: &[(&str, &str)] = &[
    (
        "confluent/meta",
        "import 'google/protobuf/descriptor.proto';
        message Meta {
          string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4; }
        message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
    ("confluent/type/decimal", "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"),
    ("confluent/type/variant", "message Variant { bytes metadata = 1; bytes value = 2; }"),
    ("confluent/types/decimal", "import public 'confluent/type/decimal.proto';"),
    (
        "google/protobuf/cpp_features",
        "extend google.protobuf.FeatureSet { optional CppFeatures cpp = 1000; }
        message CppFeatures { optional bool legacy_closed_enum = 1; optional StringType string_type = 2;
          optional bool enum_name_uses_string_view = 3; optional RepeatedType repeated_type = 4;
          enum StringType { STRING_TYPE_UNKNOWN = 0; VIEW = 1; CORD = 2; STRING = 3; }
          enum RepeatedType { REPEATED_TYPE_UNKNOWN = 0; LEGACY = 1; PROXY = 2; } }",
    ),
    (
        "google/protobuf/go_features",
        "extend google.protobuf.FeatureSet { optional GoFeatures go = 1002; }
        message GoFeatures { optional bool legacy_unmarshal_json_enum = 1; optional APILevel api_level = 2;
          optional StripEnumPrefix strip_enum_prefix = 3; optional OptimizeModeFeature.OptimizeMode optimize_mode = 4;
          enum APILevel { API_LEVEL_UNSPECIFIED = 0; API_OPEN = 1; API_HYBRID = 2; API_OPAQUE = 3; }
          enum StripEnumPrefix { STRIP_ENUM_PREFIX_UNSPECIFIED = 0; STRIP_ENUM_PREFIX_KEEP = 1;
            STRIP_ENUM_PREFIX_GENERATE_BOTH = 2; STRIP_ENUM_PREFIX_STRIP = 3; }
          message OptimizeModeFeature {
            enum OptimizeMode { OPTIMIZE_MODE_UNSPECIFIED = 0; SPEED = 1; CODE_SIZE = 2; } } }",
    ),
    (
        "google/protobuf/java_features",
        "extend google.protobuf.FeatureSet { optional JavaFeatures java = 1001; }
        message JavaFeatures { optional bool legacy_closed_enum = 1; optional Utf8Validation utf8_validation = 2;
          optional bool large_enum = 3; optional bool use_old_outer_classname_default = 4;
          optional NestInFileClassFeature.NestInFileClass nest_in_file_class = 5;
          enum Utf8Validation { UTF8_VALIDATION_UNKNOWN = 0; DEFAULT = 1; VERIFY = 2; }
          message NestInFileClassFeature {
            enum NestInFileClass { NEST_IN_FILE_CLASS_UNKNOWN = 0; NO = 1; YES = 2; LEGACY = 3; } } }",
    ),
    (
        "google/type/calendar_period",
        "enum CalendarPeriod { CALENDAR_PERIOD_UNSPECIFIED = 0;
          DAY = 1; WEEK = 2; FORTNIGHT = 3; MONTH = 4; QUARTER = 5; HALF = 6; YEAR = 7; }",
    ),
    (
        "google/type/color",
        "import 'google/protobuf/wrappers.proto';
        message Color { float red = 1; float green = 2; float blue = 3; google.protobuf.FloatValue alpha = 4; }",
    ),
    ("google/type/date", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "google/type/datetime",
        "import 'google/protobuf/duration.proto';
        message DateTime { int32 year = 1; int32 month = 2; int32 day = 3;
          int32 hours = 4; int32 minutes = 5; int32 seconds = 6; int32 nanos = 7;
          oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }
        message TimeZone { string id = 1; string version = 2; }",
    ),
    (
        "google/type/dayofweek",
        "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0;
          MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4; FRIDAY = 5; SATURDAY = 6; SUNDAY = 7; }",
    ),
    ("google/type/decimal", "message Decimal { string value = 1; }"),
    (
        "google/type/expr",
        "message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }",
    ),
    ("google/type/fraction", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    (
        "google/type/interval",
        "import 'google/protobuf/timestamp.proto';
        message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }",
    ),
    ("google/type/latlng", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("google/type/localized_text", "message LocalizedText { string text = 1; string language_code = 2; }"),
    ("google/type/money", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
    (
        "google/type/month",
        "enum Month { MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6;
          JULY = 7; AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12; }",
    ),
    (
        "google/type/phone_number",
        "message PhoneNumber { message ShortCode { string region_code = 1; string number = 2; }
          oneof kind { string e164_number = 1; ShortCode short_code = 2; } string extension = 3; }",
    ),
    (
        "google/type/postal_address",
        "message PostalAddress { int32 revision = 1; string region_code = 2; string language_code = 3;
          string postal_code = 4; string sorting_code = 5; string administrative_area = 6; string locality = 7;
          string sublocality = 8; repeated string address_lines = 9; repeated string recipients = 10;
          string organization = 11; }",
    ),
    ("google/type/quaternion", "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }"),
    (
        "google/type/timeofday",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
];
