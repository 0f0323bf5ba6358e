//! Lets a request path contain a resource that is named `.` or `..`.

use axum::http::Uri;

/// Reads the path segments `%FF.` and `%FF..` as the names `.` and `..`, which browsers remove from
/// a URL even if they are percent-encoded. The byte 0xFF is not UTF-8, so no other name has it.
pub(super) fn restore_dots(uri: &mut Uri) {
    if !uri.path().contains("/%FF.") {
        return;
    }
    let segments = uri.path().split('/').map(|segment| match segment {
        "%FF." => "%2E",
        "%FF.." => "%2E%2E",
        other => other,
    });
    let path = segments.collect::<Vec<_>>().join("/");
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    if let Ok(restored) = Uri::try_from(format!("{path}{query}")) {
        *uri = restored;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_dot_segments_are_restored() {
        let mut uri = Uri::from_static("/%FF./%FF../%FF.x/%25FF.?a=/%FF.");
        restore_dots(&mut uri);
        assert_eq!(uri, "/%2E/%2E%2E/%FF.x/%25FF.?a=/%FF.");
    }
}
