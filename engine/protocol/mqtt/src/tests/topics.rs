//! The syntax of topic names and filters, and matching.

use crate::topic::{as_name, as_string, is_shared, is_valid_filter, matches};

#[test]
fn a_string_is_bounded_utf8_without_control_characters_and_noncharacters() {
    for valid in [&b""[..], b"+ ~", "größe".as_bytes(), &[b'a'; 65_535]] {
        assert_eq!(as_string(valid).map(str::as_bytes), Some(valid));
    }
    for invalid in [&b"a\0"[..], b"\xFF", b"\xED\xA0\x80", &[b'a'; 65_536]] {
        assert_eq!(as_string(invalid), None);
        assert_eq!(as_name(invalid), None);
    }
    for invalid in "\n\t\u{1f}\u{7f}\u{9f}\u{fdd0}\u{fdef}\u{fffe}\u{10ffff}".chars() {
        assert_eq!(as_string(format!("a{invalid}").as_bytes()), None);
    }
}

#[test]
fn a_name_is_not_empty_and_has_no_wildcard() {
    for valid in ["a", "/", "a//b", " ", "$SYS/a"] {
        assert_eq!(as_name(valid.as_bytes()), Some(valid));
    }
    for invalid in ["", "+", "a/#", "a+b"] {
        assert_eq!(as_name(invalid.as_bytes()), None, "{invalid}");
    }
}

#[test]
fn wildcards_in_a_filter_are_whole_levels() {
    for valid in ["#", "+", "/", "a/#", "/+/", "+/+/#", "$shared"] {
        assert!(is_valid_filter(valid), "{valid}");
    }
    for invalid in ["", "a#", "#/", "a/#/b", "##", "a+", "+a/b", "a/++", "a\0"] {
        assert!(!is_valid_filter(invalid), "{invalid}");
    }
}

#[test]
fn a_shared_filter_needs_a_group_and_a_filter() {
    for valid in ["$share/g/a", "$share/g/#", "$share/g//", "$share/g/+/b"] {
        assert!(is_shared(valid) && is_valid_filter(valid), "{valid}");
    }
    for rest in ["", "/", "/g", "/g/", "//a", "/+/a", "/g#/a", "/#", "/g/a#"] {
        let invalid = format!("$share{rest}");
        assert!(
            is_shared(&invalid) && !is_valid_filter(&invalid),
            "{invalid}"
        );
    }
    assert!(!is_shared("$shared/g/a"));
}

#[test]
fn a_filter_matches_level_by_level() {
    let cases: [(&str, &[&str], &[&str]); 9] = [
        ("a/b", &["a/b"], &["a", "a/b/", "a/bc", "A/b", "/a/b"]),
        ("#", &["a", "/", "a/b/c", "a/$b"], &["$SYS", "$SYS/a"]),
        ("a/#", &["a", "a/", "a/b/c"], &["ab", "b/a"]),
        ("+", &["a"], &["/a", "a/", "$a"]),
        ("a/+", &["a/b", "a/", "a/$b"], &["a", "a/b/c"]),
        ("+/+", &["/", "/a", "a/b"], &["a", "$SYS/a"]),
        ("a/+/#", &["a/b", "a//c"], &["a"]),
        ("a/+/c", &["a/b/c", "a//c"], &["a/c", "a/b/d"]),
        ("$SYS/#", &["$SYS", "$SYS/a"], &["SYS/a"]),
    ];
    for (filter, matching, others) in cases {
        for name in matching {
            assert!(matches(filter, name), "{filter} matches {name}");
        }
        for name in others {
            assert!(!matches(filter, name), "{filter} does not match {name}");
        }
    }
}
