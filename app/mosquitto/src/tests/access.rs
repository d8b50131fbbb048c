//! Nobody gains a right by the import.

use highwater_metadata::settings::PrincipalMapping;

use super::*;

const HASH: &str = "$7$101$9GHPeApLqRPYDciE$UjPCB+3g9A0UZxXgvIhx38qkm9mXwWzUCB5/WdMgMdSHayrkP9zWU8sD2pmRUo0VnAt4RBFu0GieCWLpvT1m2w==";

/// The files that the cases refer to.
pub(super) fn with_files(main: &str) -> String {
    format!(
        "{main}\n==> one\nann:{HASH}\n==> two\nann:{HASH}\nbob:{HASH}\n==> admins\nhighwater-admin:{HASH}\n\
         ==> guests\ntopic read a\n==> users\nuser ann\ntopic b\n==> patterns\npattern c\n\
         ==> pem\n-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n"
    )
}

/// The ACLs for two listeners with these lines, without those on `$SYS`; `None` if the import stops.
fn acls(first: &str, second: &str) -> Option<String> {
    let main = format!("per_listener_settings true\nlistener 1\n{first}\nlistener 2\n{second}")
        .replace("; ", "\n");
    let mut buffer = Vec::new();
    let plan = plan(
        MAIN,
        &split_files(with_files(&main).as_bytes()),
        &options(),
        &mut buffer,
    );
    let acls = plan.acls.iter().filter(|acl| acl.name != "$SYS/#");
    let mut acls = Vec::from_iter(acls.map(|acl| format!("{} {}", &acl.principal[5..], acl.name)));
    acls.sort();
    (plan.report.count(Outcome::Stops) == 0).then(|| acls.join(", "))
}

#[test]
fn the_files_of_two_listeners_are_combined_only_if_nobody_gains_a_right() {
    let (open, guests) = (
        "allow_anonymous true",
        "allow_anonymous true; password_file one; acl_file guests",
    );
    for (first, second, expected) in [
        ("password_file one", "password_file one", Some("ann #")),
        ("password_file one", "password_file two", None),
        (
            "password_file one; acl_file users",
            "password_file one",
            None,
        ),
        (
            "password_file one; acl_file users",
            "password_file one; acl_file patterns",
            None,
        ),
        // The anonymous rules of a listener that admits no anonymous client are not imported.
        (
            "password_file one; acl_file guests",
            "password_file one; acl_file guests",
            Some(""),
        ),
        (
            open,
            "password_file one; acl_file users",
            Some("ANONYMOUS #, ann b"),
        ),
        (
            open,
            "password_file one; acl_file patterns",
            Some("* c, ANONYMOUS #"),
        ),
        (open, guests, None),
        (
            open,
            "allow_anonymous true; use_username_as_clientid true; acl_file users",
            None,
        ),
        (guests, "password_file one", None),
        // The first listener accepts any user name, so its clients would get those of the second.
        (
            "allow_anonymous true; acl_file guests",
            "password_file one; acl_file users",
            None,
        ),
    ] {
        assert_eq!(
            acls(first, second).as_deref(),
            expected,
            "{first} | {second}"
        );
    }
}

#[test]
fn neither_a_password_nor_a_certificate_makes_a_client_the_super_user() {
    let main = "password_file admins\nlistener 1\nlistener 2\ncertfile pem\nkeyfile pem\ncafile pem\n\
                require_certificate true\nuse_identity_as_username true";
    let mut buffer = Vec::new();
    let plan = plan(
        MAIN,
        &split_files(with_files(main).as_bytes()),
        &options(),
        &mut buffer,
    );
    assert_eq!(plan.settings["super.users"], "User:highwater-admin-2");
    let rules = &plan.settings["listener.name.mqtt_2.ssl.principal.mapping.rules"];
    let mapping: PrincipalMapping = rules.parse().expect("they are valid");
    for (subject, user) in [
        ("CN=lamp,O=Home", Some("lamp")),
        ("O=Home,CN=highwater-admin", Some("highwater-admin")),
        ("O=Home,CN=highwater-admin-2", None),
        ("CN=highwater-bridge", None),
        ("CN=ANONYMOUS,O=Home", None),
        (r"O=a\,CN=lamp", None),
    ] {
        assert_eq!(mapping.user_of(subject).as_deref(), user, "{subject}");
    }
}

/// The report and the results for the lines `main`, which are separated by `; `.
pub(super) fn described(main: &str, options: &Options) -> String {
    describe(with_files(&main.replace("; ", "\n")).as_bytes(), options)
}

#[test]
fn the_users_of_a_login_hook_get_no_topic_from_the_import() {
    let with_hook = Options {
        settings: vec![(
            "login.hook.url".to_owned(),
            "http://127.0.0.1:8000/".to_owned(),
        )],
        ..options()
    };
    for is_version_1 in [false, true] {
        let options = Options {
            is_version_1,
            ..with_hook.clone()
        };
        for files in ["password_file empty", "password_file empty; acl_file empty"] {
            let text = described(&format!("listener 1; {files}; ==> empty"), &options);
            assert!(
                text.contains("MQTT_1:SASL_PLAINTEXT") && text.ends_with("[ACLs]\n\n"),
                "{text}"
            );
        }
        let text = described("listener 1; auth_plugin x.so", &options);
        assert!(
            text.contains("-c login.hook.url")
                && !text.contains("1.6")
                && !text.contains("everyone"),
            "{text}"
        );
    }
    let certificates = "password_file one; listener 1; listener 2; certfile pem; keyfile pem; cafile pem; \
                        require_certificate true; use_identity_as_username true";
    for options in [&options(), &with_hook] {
        let text = described(certificates, options);
        assert!(
            text.contains("allow User:*certificates all mqtt:#") && !text.contains("User:* "),
            "{text}"
        );
    }
}

#[test]
fn a_restriction_of_access_stops_the_import_and_another_limit_is_not_kept() {
    for (line, label) in [
        ("allow_zero_length_clientid false", "STOPS"),
        ("allow_zero_length_clientid true", "no effect"),
        ("sys_interval 0", "STOPS"),
        ("retain_available false", "not kept"),
        ("max_qos 0", "not kept"),
        ("max_connections 2", "not kept"),
        ("max_connections -1", "no effect"),
        ("global_max_connections 2", "not kept"),
    ] {
        let text = described(
            &format!("listener 1; allow_anonymous true; {line}"),
            &options(),
        );
        assert!(text.contains(&format!("{line}\n    {label}")), "{text}");
        // At that limit, a command of the operator would disconnect a device.
        assert!(!text.contains("max.connections="), "{text}");
    }
}

#[test]
fn the_report_names_an_open_port_that_rejects_users_with_a_password() {
    for (acl_file, is_reported) in [("; acl_file users", true), ("", false)] {
        let main = format!(
            "per_listener_settings true; listener 1; password_file one{acl_file}; listener 2; allow_anonymous true{acl_file}"
        );
        let text = described(&main, &options());
        assert!(!text.contains("STOPS"), "{text}");
        assert_eq!(
            text.contains("port 2:\n    not kept: it checks no passwords"),
            is_reported,
            "{text}"
        );
    }
}

#[test]
fn a_user_named_anonymous_stops_the_import_if_it_could_still_connect() {
    for (logins, label) in [
        ("allow_anonymous true", "STOPS"),
        ("password_file one", "not kept"),
    ] {
        let main = format!(
            "listener 1; {logins}; acl_file own; ==> own; topic a; user ANONYMOUS; topic b"
        );
        let text = described(&main, &options());
        assert!(text.contains(&format!("own:3:\n    {label}")), "{text}");
    }
    let text = described(
        "listener 1; allow_anonymous true; acl_file guests",
        &options(),
    );
    assert!(
        text.contains("On port 1, the user name ANONYMOUS"),
        "{text}"
    );
}
