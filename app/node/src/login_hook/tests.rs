//! The HTTP client against scripted servers, and the checks at startup.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;

use highwater_metadata::StaticSettings;

use super::*;

const SASL: (&str, &str) = ("listeners", "SASL_PLAINTEXT://127.0.0.1:0");
const OPEN_MQTT: (&str, &str) = ("mqtt.listeners", "OPEN://127.0.0.1:0");
const OPEN_MAP: (&str, &str) = ("listener.security.protocol.map", "OPEN:PLAINTEXT");

fn endpoint(pairs: &[(&str, &str)]) -> Result<HookEndpoint, String> {
    let settings = StaticSettings::parse(pairs.iter().copied(), Default::default()).unwrap();
    let listeners = settings.listener_settings().unwrap().listeners;
    let endpoint = HookEndpoint::of(
        &settings,
        &listeners,
        settings.value("insecure") == Some("true"),
    )
    .map_err(|error| error.to_string())?;
    Ok(endpoint.expect("the URL is set"))
}

/// Accepts one connection for each script, and sends one of its responses for each request. Returns
/// the requests.
fn serve(server: TcpListener, scripts: Vec<Vec<String>>) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let mut requests = String::new();
        for responses in scripts {
            let mut stream = BufReader::new(server.accept().unwrap().0);
            for response in responses {
                let start = requests.len();
                while !requests[start..].ends_with("\r\n\r\n") {
                    assert!(stream.read_line(&mut requests).unwrap() > 0);
                }
                (&mut stream).take(2).read_to_string(&mut requests).unwrap();
                // The client may stop reading.
                let _ = stream.get_mut().write_all(response.as_bytes());
            }
        }
        requests
    })
}

/// The outcomes of `count` calls in a row, and the requests.
fn post(count: usize, scripts: Vec<Vec<String>>) -> (Vec<String>, String) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/login", server.local_addr().unwrap());
    let secret = ("login.hook.authorization", "Bearer t");
    let pool = Pool::new(Arc::new(
        endpoint(&[SASL, ("login.hook.url", &url), secret]).unwrap(),
    ));
    let requests = serve(server, scripts);
    let mut outcomes = Vec::new();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap().block_on(async {
        for _ in 0..count {
            outcomes.push(match pool.post(b"{}").await {
                Ok(HookResponse { status, body }) => {
                    format!("{status} {}", body.expose().escape_ascii())
                }
                Err(error) => format!("{error:?}"),
            });
        }
    });
    (outcomes, requests.join().unwrap())
}

fn ok(body: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[test]
fn a_connection_is_reused_until_the_service_closes_it() {
    let closes_unanswered = String::new();
    let (outcomes, requests) = post(
        3,
        vec![vec![ok("a"), ok("b"), closes_unanswered], vec![ok("c")]],
    );
    assert_eq!(outcomes, ["200 a", "200 b", "200 c"]);
    assert!(
        requests.starts_with("POST /login HTTP/1.1\r\n"),
        "{requests}"
    );
    assert_eq!(requests.matches("authorization: Bearer t\r\n").count(), 4);
}

#[test]
fn a_surplus_response_never_decides_the_next_login() {
    let (outcomes, _) = post(2, vec![vec![ok("a") + &ok("surplus")], vec![ok("b")]]);
    assert_eq!(outcomes, ["200 a", "200 b"]);
}

#[test]
fn only_a_complete_response_of_bounded_size_is_returned() {
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n";
    let cases = [
        (format!("{chunked}0\r\n\r\n"), "200 ab"),
        (chunked.to_owned(), "Incomplete"),
        ("HTTP/1.0 200 OK\r\n\r\nab".to_owned(), "200 ab"),
        (format!("HTTP/1.1 100 Continue\r\n\r\n{}", ok("a")), "200 a"),
        (ok("abc").replace("abc", "ab"), "Incomplete"),
        (
            ok(&" ".repeat(HookResponse::BODY_BYTES_MAX + 1)),
            "TooLarge",
        ),
        (
            format!("HTTP/1.1 200 OK\r\nx: {}", "y".repeat(1 << 17)),
            "TooLarge",
        ),
        (
            "HTTP/1.1 307 Moved\r\nlocation: /b\r\ncontent-length: 0\r\n\r\n".to_owned(),
            "307 ",
        ),
        ("SSH-2.0\r\n\r\n".to_owned(), "Invalid"),
        (String::new(), "NoResponse"),
    ];
    for (response, expected) in cases {
        assert_eq!(post(1, vec![vec![response]]).0, [expected]);
    }
}

#[test]
fn settings_that_would_bypass_the_hook_stop_the_startup() {
    let url = ("login.hook.url", "http://localhost/login");
    for (pairs, expected) in [
        (vec![url], "never be called"),
        (
            vec![url, SASL, ("sasl.enabled.mechanisms", "SCRAM-SHA-256")],
            "never be called",
        ),
        (
            vec![
                url,
                SASL,
                OPEN_MQTT,
                OPEN_MAP,
                ("mqtt.trust.username", "true"),
            ],
            "without a password",
        ),
        (
            vec![url, SASL, ("login.hook.authorization", "a\nb")],
            "printable ASCII",
        ),
        (
            vec![SASL, ("login.hook.url", "http://localhost:99999/")],
            "is invalid",
        ),
    ] {
        let why = endpoint(&pairs).err().unwrap_or_default();
        assert!(why.contains(expected), "{pairs:?}: {why}");
    }
}

#[test]
fn plain_http_beyond_loopback_and_an_open_listener_are_warned_about() {
    let warnings = |url, more: &[(&str, &str)]| {
        let pairs = [&[SASL, ("login.hook.url", url)], more].concat();
        endpoint(&pairs).unwrap().warnings.join("\n")
    };
    assert_eq!(warnings("http://[::1]:8000", &[]), "");
    assert_eq!(warnings("https://auth.example/login", &[]), "");
    let exposed = "http://127.0.0.1.example/login";
    assert!(warnings(exposed, &[("insecure", "true")]).contains("beyond loopback"));
    assert!(
        endpoint(&[SASL, ("login.hook.url", exposed)]).is_err_and(|why| why.contains("--insecure"))
    );
    assert!(warnings("http://localhost/", &[OPEN_MQTT, OPEN_MAP]).contains("OPEN has no SASL"));
}
