//! Reads a user's groups from the claims of its login.
//!
//! Invariant: only a claim that is present and unambiguous shows that a user is outside a group.
//! Otherwise the groups are [unknown](UserGroups::UNKNOWN), or the login is refused.

use crate::sasl::AuthError;
use parking_lot::Mutex;
use rookery_base::config::{ConfigError, Scope};
use rookery_base::findings::{Code, Finding};
use rookery_raft::record::UserGroups;
use serde_json::{Map, Value};
use std::time::Duration;
use tokio::time::Instant;

pub(super) const NAME: &str = "sasl.oauthbearer.groups.claim.name";
const DELIMITER: &str = "sasl.oauthbearer.groups.claim.delimiter";
const OPTIONAL: &str = "sasl.oauthbearer.groups.claim.optional";
/// For how long a login with unknown groups is reported.
const REPORTED_FOR: Duration = Duration::from_secs(3600);

pub(super) struct GroupsClaim {
    name: String,
    path: Vec<String>,
    delimiter: Option<String>,
    is_optional: bool,
    last_problem: Mutex<Option<(Instant, ClaimProblem)>>,
}

#[derive(Clone, Copy)]
enum ClaimProblem {
    Absent,
    Ambiguous,
}

impl GroupsClaim {
    /// Reads the claim's settings. `None` if `setting`, which names the claim, is empty.
    pub fn new(scope: &Scope, setting: &str) -> Result<Option<Self>, ConfigError> {
        let name = scope.text(setting);
        if name.is_empty() {
            return Ok(None);
        }
        let expected = "a claim, or a path of keys such as $.resource_access['kafka'].roles, without filters";
        Ok(Some(Self {
            name: name.to_owned(),
            path: parse_path(name).ok_or_else(|| scope.invalid(setting, expected))?,
            delimiter: match scope.text(DELIMITER) {
                "" => None,
                "space" => Some(" ".to_owned()),
                other => Some(other.to_owned()),
            },
            is_optional: scope.boolean(OPTIONAL)?,
            last_problem: Mutex::default(),
        }))
    }

    /// The groups in a token's `claims`. `None` if the claim is absent.
    pub fn find(&self, claims: &Map<String, Value>) -> Result<Option<UserGroups>, AuthError> {
        let name = self.path.join(".");
        // OpenID Connect Core 1.0, section 5.6.2. Entra ID sends this for more than 200 groups.
        if claims.get("_claim_names").is_some_and(|names| names.get(&name).is_some())
            || claims.get("hasgroups").is_some_and(|flag| name == "groups" && *flag == true)
        {
            return Err("the token refers to its groups instead of listing them".into());
        }
        let names: Option<Vec<String>> = match follow(claims, &self.path) {
            None => return Ok(None),
            Some(Value::Array(values)) => values.iter().map(|value| value.as_str().map(str::to_owned)).collect(),
            Some(value) => value.as_str().map(|text| self.split(text)),
        };
        let names = names.ok_or("the token's groups are not a string or a list of strings")?;
        let groups = UserGroups::new(names.into_iter().filter(|name| !name.is_empty()));
        groups.map(Some).map_err(|_| "the token has too many groups, or one with an invalid name".into())
    }

    fn split(&self, text: &str) -> Vec<String> {
        if let Ok(list) = serde_json::from_str(text) {
            return list;
        }
        match &self.delimiter {
            Some(delimiter) => text.split(delimiter.as_str()).map(|name| name.trim().to_owned()).collect(),
            // It may be one name, such as a distinguished name. Splitting that could grant a right.
            None if text.contains([',', ';', '|', ' ']) => {
                self.record_problem(ClaimProblem::Ambiguous);
                vec![text.to_owned(), UserGroups::UNKNOWN.to_owned()]
            }
            None => vec![text.to_owned()],
        }
    }

    /// The groups of a login without the claim.
    pub fn absent(&self) -> UserGroups {
        self.record_problem(ClaimProblem::Absent);
        if self.is_optional { UserGroups::NONE } else { UserGroups::stored([UserGroups::UNKNOWN]) }
    }

    fn record_problem(&self, problem: ClaimProblem) {
        *self.last_problem.lock() = Some((Instant::now(), problem));
    }

    pub fn finding(&self) -> Option<Finding> {
        let (_, problem) = (*self.last_problem.lock()).filter(|(at, _)| at.elapsed() < REPORTED_FOR)?;
        let name = &self.name;
        let cause = match problem {
            ClaimProblem::Absent if self.is_optional => {
                format!("a login lacked the claim `{name}`, and {OPTIONAL} lets it avoid the Deny of any group")
            }
            ClaimProblem::Absent => {
                format!("a login lacked the claim `{name}`, so the Deny of every group applies to it")
            }
            ClaimProblem::Ambiguous => {
                format!("a login's claim `{name}` was one string, so the Deny of every group applies to it")
            }
        };
        Some(Finding::new(Code::GroupsUnknown, cause))
    }
}

/// The value at `path`. A key may contain dots, so it may span several parts of the path. The
/// longest one wins.
fn follow<'a>(object: &'a Map<String, Value>, path: &[String]) -> Option<&'a Value> {
    (1..=path.len()).rev().find_map(|length| {
        let (key, rest) = path.split_at(length);
        let value = object.get(&key.join(".")).filter(|value| !value.is_null())?;
        if rest.is_empty() { Some(value) } else { follow(value.as_object()?, rest) }
    })
}

/// The keys of `a.b`, or of a JSONPath as Strimzi takes it: `$.a['b'][*]`, `$.['a'].['b']`,
/// `[a].[b]`. `None` for a path that selects by anything other than keys.
fn parse_path(text: &str) -> Option<Vec<String>> {
    if !text.starts_with('$') && !text.contains('[') {
        return Some(text.split('.').map(str::to_owned).collect());
    }
    let text = ["[*]", ".*"].into_iter().find_map(|all| text.strip_suffix(all)).unwrap_or(text);
    let mut rest = text.strip_prefix('$').unwrap_or(text).trim_end_matches('.');
    let mut keys = Vec::new();
    while !rest.is_empty() {
        rest = rest.strip_prefix('.').unwrap_or(rest);
        let (key, is_quoted, after) = match rest.strip_prefix('[') {
            Some(inside) => {
                let (key, after) = inside.split_once(']')?;
                let unquoted = ['\'', '"'].into_iter().find_map(|quote| key.strip_prefix(quote)?.strip_suffix(quote));
                (unquoted.unwrap_or(key), unquoted.is_some(), after)
            }
            None => {
                let (key, after) = rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len()));
                (key, false, after)
            }
        };
        let is_selector = key.contains(['*', '?', '(', ',', ']']) || !key.contains(char::is_alphabetic);
        if key.is_empty() || key.contains(['\'', '"']) || (is_selector && !is_quoted) {
            return None;
        }
        keys.push(key.to_owned());
        rest = after;
    }
    (!keys.is_empty()).then_some(keys)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;
    use rookery_base::config::Settings;
    use serde_json::json;

    fn claim(settings: &[(&str, &str)]) -> Result<GroupsClaim, ConfigError> {
        GroupsClaim::new(&Settings::of(settings).node(), NAME).map(Option::unwrap)
    }

    fn read(claim: &GroupsClaim, claims: &Value) -> String {
        let groups = claim.find(claims.as_object().unwrap()).unwrap().unwrap_or_else(|| claim.absent());
        Vec::from_iter(groups.names()).join("+")
    }

    #[test]
    fn a_path_finds_its_claim_in_each_notation() {
        let claims =
            json!({ "access": { "kafka": { "x": 1 }, "kafka.prod": { "roles": ["a"] } }, "https://a.b/c": "a" });
        for name in [
            "access.kafka.prod.roles",
            "$.access.kafka.prod.roles",
            "$.access['kafka.prod'].roles[*]",
            r#"$["access"]["kafka.prod"]["roles"]"#,
            "$.['access'].['kafka.prod'].['roles'].*",
            "[access].[kafka.prod].[roles]",
            "https://a.b/c",
            "$['https://a.b/c']",
        ] {
            assert_eq!(read(&claim(&[(NAME, name)]).unwrap(), &claims), "a", "{name}");
        }
    }

    #[test]
    fn a_path_that_selects_by_more_than_keys_stops_the_start() {
        for name in ["$", "$..roles", "$.a[0]", "$.a[0:2]", "$.*.roles", "$.a[?(@ == 'x')]", "$['a','b']", "$['a"] {
            assert!(claim(&[(NAME, name)]).is_err_and(|error| error.to_string().contains(NAME)), "{name}");
        }
    }

    #[test]
    fn an_absent_or_ambiguous_claim_leaves_the_groups_unknown() {
        for (setting, value, expected, is_reported) in [
            (None, json!(null), "(unknown)", true),
            (Some((OPTIONAL, "true")), json!(null), "", true),
            (None, json!([]), "", false),
            (None, json!("a"), "a", false),
            (None, json!(r#"["b", "a"]"#), "a+b", false),
            (None, json!("a,b"), "(unknown)+a,b", true),
            (Some((OPTIONAL, "true")), json!("a b"), "(unknown)+a b", true),
            (Some((DELIMITER, ",")), json!("a, b c,"), "a+b c", false),
            (Some((DELIMITER, ",")), json!(["a,b"]), "a,b", false),
            (Some((DELIMITER, "space")), json!("a  b"), "a+b", false),
        ] {
            let claim = claim(&Vec::from_iter([(NAME, "groups")].into_iter().chain(setting))).unwrap();
            assert_eq!(read(&claim, &json!({ "groups": value })), expected, "{setting:?} {value}");
            assert_eq!(claim.finding().is_some(), is_reported, "{setting:?} {value}");
        }
    }

    #[test]
    fn any_text_is_refused_or_names_the_same_keys_as_its_bracket_form() {
        let mut random = StdRng::seed_from_u64(1);
        let parts = ["$", ".", "[", "]", "'", "\"", "*", "a", "é", "0", "['a.b']", ".c"];
        for _ in 0..20_000 {
            let tail: String = (0..random.random_range(0..7)).map(|_| *parts.choose(&mut random).unwrap()).collect();
            if let Some(keys) = parse_path(&format!("${tail}")) {
                let brackets: String = keys.iter().map(|key| format!("['{key}']")).collect();
                assert_eq!(parse_path(&brackets), Some(keys), "{tail}");
            }
        }
    }
}
