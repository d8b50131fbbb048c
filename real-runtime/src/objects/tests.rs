//! What the contract suite does not cover: the files of a directory, and the errors of S3.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::time::SystemTime;

use super::*;

fn directory(root: &Path) -> Directory {
    Directory {
        root: root.to_owned(),
        data_dir: None,
    }
}

#[track_caller]
fn assert_mentions(outcome: impl std::fmt::Debug, expected: &str) {
    let text = format!("{outcome:?}");
    assert!(
        text.contains(expected) && !text.contains("SECRET-"),
        "{text}"
    );
}

#[test]
fn a_missing_root_is_neither_empty_nor_created() {
    let dir = tempfile::tempdir().unwrap();
    let store = directory(&dir.path().join("mount"));
    for outcome in [
        store.put("a/b", &[]),
        store.get("a", None).map(drop),
        store.list("a").map(drop),
        store.copy("a", "b"),
        store.delete("a"),
    ] {
        assert_mentions(outcome, "mount its volume");
    }
}

#[test]
fn a_link_into_the_data_directory_and_a_key_outside_the_root_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (root, data) = (dir.path().join("link"), dir.path().join("data"));
    fs::create_dir_all(data.join("backups")).unwrap();
    symlink(data.join("backups"), &root).unwrap();
    assert_mentions(directory(&root).put("../a", &[]), "out of the store");
    let store = Directory {
        root,
        data_dir: Some(data),
    };
    assert_mentions(store.put("a", &[]), "inside the data directory");
}

#[test]
fn only_the_owner_has_access() {
    let dir = tempfile::tempdir().unwrap();
    directory(dir.path()).put("a/b", &[]).unwrap();
    let mode = |path| {
        dir.path()
            .join(path)
            .metadata()
            .unwrap()
            .permissions()
            .mode()
            & 0o777
    };
    assert_eq!(["a", "a/b"].map(mode), [0o700, 0o600]);
}

#[test]
fn a_temporary_file_is_hidden_and_removed_with_its_directories_once_it_is_stale() {
    let dir = tempfile::tempdir().unwrap();
    let store = directory(dir.path());
    fs::create_dir_all(dir.path().join("a/b")).unwrap();
    let file = File::create(dir.path().join("a/b/.highwater-tmp-1")).unwrap();
    let counts = || ["a/b", ""].map(|it| store.list(it).unwrap().len());
    assert_eq!(counts(), [0, 1]);
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(counts(), [0, 0]);
}

fn config(endpoint: &str) -> ObjectsConfig {
    ObjectsConfig {
        url: "s3://bucket/prefix".to_owned(),
        endpoint: Some(endpoint.to_owned()),
        region: Some("us-east-1".to_owned()),
        access_key_id: Some("SECRET-ID".into()),
        secret_access_key: Some("SECRET-KEY".into()),
        ..ObjectsConfig::default()
    }
}

fn read(config: &ObjectsConfig) -> Result<Bytes, ObjectError> {
    crate::runtime::on_core(open(config, None)?.get("key", Some(5..9))).unwrap()
}

/// Reads from a server that sends these statuses and error codes in turn.
fn read_from(responses: Vec<(u16, &'static str)>) -> Result<Bytes, ObjectError> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (status, code) in responses {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let echo: String = lines.take_while(|it| !it.is_empty()).collect();
            let body =
                format!("<Code>{code}</Code><Message>{echo}</Message><Region>eu-west-1</Region>");
            let head = format!(
                "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}",
                body.len()
            );
            write!(stream, "{head}\r\n\r\n{body}").unwrap();
        }
    });
    read(&config(&endpoint))
}

#[test]
fn each_response_is_explained_without_the_servers_message() {
    for (status, code, expected) in [
        (404, "NoSuchKey", "NotFound"),
        (404, "NoSuchBucket", "Rejected(\"the bucket does not exist"),
        (
            404,
            "",
            "Rejected(\"the server rejected the request (HTTP status 404)",
        ),
        (
            403,
            "InvalidAccessKeyId",
            "Rejected(\"the credentials are wrong",
        ),
        (403, "AccessDenied", "s3:ListBucket"),
        (400, "KMS.NotFoundException", "sse.kms.key.id"),
        (301, "PermanentRedirect", "region to eu-west-1"),
        (400, "AuthorizationHeaderMalformed", "region to eu-west-1"),
        (503, "SlowDown", "Unavailable(\"the server is overloaded"),
        (200, "", "not valid for S3"),
        (416, "InvalidRange", "Ok(b\"\")"),
    ] {
        assert_mentions(read_from(vec![(status, code); 3]), expected);
    }
}

#[test]
fn a_server_error_is_retried_and_a_rejection_is_not() {
    assert_mentions(
        read_from(vec![(500, ""), (403, ""), (404, "NoSuchKey")]),
        "access is denied",
    );
}

#[test]
fn bad_settings_are_explained_without_their_secrets() {
    let cases: [(fn(&mut ObjectsConfig), &str); 13] = [
        (|it| it.is_virtual_hosted = true, "needs a host name"),
        (|it| it.kms_key_id = Some("a b".into()), "an ARN"),
        (|it| it.url = "bucket".into(), "s3://BUCKET"),
        (|it| it.url = "file://relative".into(), "s3://BUCKET"),
        (|it| it.url = "s3://host:9000/bucket".into(), "s3://BUCKET"),
        (
            |it| it.url = "s3://a:SECRET-/b@bucket".into(),
            "credentials",
        ),
        (|it| it.url = "s3://bucket/../a".into(), "from the prefix"),
        (
            |it| *it = config("http://a:SECRET-@127.0.0.1:1"),
            "credentials",
        ),
        (|it| *it = config("http://127.0.0.1:99999"), "endpoint"),
        (|it| *it = config("http://[::"), "endpoint"),
        (|it| it.region = Some("a/b".into()), "such as eu-west-1"),
        (|it| it.access_key_id = None, "set both"),
        (
            |it| it.access_key_id = Some("SECRET-\nID".into()),
            "access key id",
        ),
    ];
    for (change, expected) in cases {
        let mut config = config("http://127.0.0.1:1");
        change(&mut config);
        assert_mentions(read(&config), expected);
    }
}

#[test]
fn a_virtual_host_with_object_lock_and_kms_gets_the_headers_that_it_requires() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = std::thread::spawn(move || {
        [(); 3].map(|()| {
            let (mut stream, _) = listener.accept().unwrap();
            let mut reader = BufReader::new(&stream);
            let lines = (&mut reader).lines().map(Result::unwrap);
            let head: String = lines.take_while(|it| !it.is_empty()).collect();
            reader.read_exact(&mut [0; 4]).unwrap();
            let (status, body) = if head.contains("x-amz-checksum-sha256: ") {
                (200, "")
            } else {
                (
                    400,
                    "<Code>InvalidRequest</Code><Message>no Content-MD5</Message>",
                )
            };
            let fields = format!(
                "ETag: e\r\nConnection: close\r\nContent-Length: {}",
                body.len()
            );
            write!(stream, "HTTP/1.1 {status} X\r\n{fields}\r\n\r\n{body}").unwrap();
            (status, head)
        })
    });
    // The bucket and the endpoint together are the loopback address.
    let config = ObjectsConfig {
        url: "s3://127".to_owned(),
        is_virtual_hosted: true,
        kms_key_id: Some("alias/logs".to_owned()),
        ..config(&format!("http://0.0.1:{port}"))
    };
    let bucket = Bucket::new("127", &config).unwrap();
    for _ in 0..2 {
        bucket.put("key", &["data".into()]).unwrap();
    }
    let requests = server.join().unwrap();
    assert_eq!(requests.each_ref().map(|it| it.0), [400, 200, 200]);
    let head = &requests[2].1;
    assert!(head.starts_with("PUT /key "), "{head}");
    assert!(
        head.contains("x-amz-server-side-encryption-aws-kms-key-id: alias/logs"),
        "{head}"
    );
}
