//! Compares MQTT topic filters. A topic name is a filter without wildcards. Source: MQTT 5, 4.7.

/// Whether `filter` matches every topic name that `other` matches.
pub(crate) fn covers(filter: &str, other: &str) -> bool {
    covers_by(filter, other, |level, other| level == other)
}

/// As [`covers`]; `is_same` compares a level of `filter` that is no wildcard with that of `other`.
pub(crate) fn covers_by(filter: &str, other: &str, is_same: impl Fn(&str, &str) -> bool) -> bool {
    compare(filter, other, |level, other| match (level, other) {
        (_, Some("#")) | (_, None) => Some(false),
        (_, Some(other)) => (level != "+" && !is_same(level, other)).then_some(false),
    })
}

/// Whether some topic name matches both filters.
pub(crate) fn overlaps(filter: &str, other: &str) -> bool {
    let is_overlap = compare(filter, other, |level, other| match (level, other) {
        (_, Some("#")) => Some(true),
        (_, None) => Some(false),
        (_, Some(other)) => (level != "+" && other != "+" && level != other).then_some(false),
    });
    // `a/#` also matches `a`.
    let is_parent = other
        .strip_suffix("/#")
        .is_some_and(|other| overlaps(filter, other));
    (is_overlap || is_parent) && !excludes_dollar(other, filter)
}

/// Whether `+` is a whole level of `filter` wherever it occurs, and `#` the whole last level.
pub(crate) fn is_valid(filter: &str) -> bool {
    let is_inner = |level: &str| level == "+" || !level.contains(['+', '#']);
    let inner = filter.strip_suffix("/#").unwrap_or(filter);
    filter == "#" || !filter.is_empty() && inner.split('/').all(is_inner)
}

/// Whether the first level of `filter` is one to which clients cannot publish.
pub(crate) fn is_reserved(filter: &str) -> bool {
    matches!(
        filter.split('/').next(),
        Some("$SYS" | "$share" | "$replay")
    )
}

/// Walks both filters level by level, until `filter` has `#` or `decide` returns a result.
fn compare(filter: &str, other: &str, decide: impl Fn(&str, Option<&str>) -> Option<bool>) -> bool {
    if excludes_dollar(filter, other) {
        return false;
    }
    let mut others = other.split('/');
    for level in filter.split('/') {
        if level == "#" {
            return true;
        }
        if let Some(result) = decide(level, others.next()) {
            return result;
        }
    }
    others.next().is_none()
}

/// A wildcard in the first level does not match a name that starts with `$`.
fn excludes_dollar(filter: &str, other: &str) -> bool {
    other.starts_with('$') && filter.starts_with(['+', '#'])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every path of one to `depth` levels.
    fn paths(levels: &[&str], depth: usize) -> Vec<String> {
        let mut all: Vec<String> = levels.iter().map(|level| (*level).to_owned()).collect();
        if depth > 1 {
            for rest in paths(levels, depth - 1) {
                all.extend(levels.iter().map(|first| format!("{first}/{rest}")));
            }
        }
        all
    }

    #[test]
    fn a_filter_covers_exactly_the_names_that_it_matches() {
        let names = ["a", "a/", "a/b", "a/b/c", "/b", "$a/b"];
        for (filter, expected) in [
            ("#", &["a", "a/", "a/b", "a/b/c", "/b"][..]),
            ("a/#", &["a", "a/", "a/b", "a/b/c"]),
            ("a/+", &["a/", "a/b"]),
            ("+/b", &["a/b", "/b"]),
            ("$a/+", &["$a/b"]),
            ("a", &["a"]),
        ] {
            let matched: Vec<&str> = names
                .into_iter()
                .filter(|name| covers(filter, name))
                .collect();
            assert_eq!(matched, expected, "{filter}");
        }
    }

    #[test]
    fn comparisons_of_two_filters_agree_with_their_names() {
        let names = paths(&["a", "$b", "c"], 4);
        let mut filters = paths(&["a", "$b", "+", "#"], 3);
        filters.retain(|filter| is_valid(filter));
        for (one, other) in filters
            .iter()
            .flat_map(|a| filters.iter().map(move |b| (a, b)))
        {
            let mut of_other = names.iter().filter(|name| covers(other, name));
            let shares_name = of_other.clone().any(|name| covers(one, name));
            assert_eq!(overlaps(one, other), shares_name, "{one} and {other}");
            let has_all = of_other.all(|name| covers(one, name));
            assert!(has_all || !covers(one, other), "{one} covers {other}");
        }
    }
}
