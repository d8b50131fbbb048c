//! The console's static files, which `build.rs` embeds.

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};

struct File {
    /// The URL path, which starts with a slash.
    path: &'static str,
    /// A hash of the content, in quotes.
    etag: &'static str,
    content: &'static [u8],
}

static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// The file at `path`, or 304 if the client has it. `None` if there is no such file.
pub(crate) fn respond(path: &str, request: &HeaderMap) -> Option<Response> {
    let path = if path == "/" { "/index.html" } else { path };
    let file = FILES.iter().find(|file| file.path == path)?;
    // Lets a contributor edit the files without compiling again.
    if cfg!(debug_assertions)
        && let Ok(directory) = std::env::var("CONSOLE_DIR")
    {
        let content = std::fs::read(directory + file.path).ok()?;
        return Some(([(header::CONTENT_TYPE, content_type(path))], content).into_response());
    }
    let cached = request.get(header::IF_NONE_MATCH);
    let cached = cached.and_then(|value| value.to_str().ok());
    let headers = [
        (header::CONTENT_TYPE, content_type(path)),
        (header::ETAG, file.etag),
        // Browsers revalidate at each use, so an upgrade never mixes old and new files.
        (header::CACHE_CONTROL, "no-cache"),
    ];
    let (status, content) = if cached.is_some_and(|etags| etags.contains(file.etag)) {
        (StatusCode::NOT_MODIFIED, &[][..])
    } else {
        (StatusCode::OK, file.content)
    };
    Some((status, headers, content).into_response())
}

fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next().unwrap_or_default() {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "json" => "application/json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        _ => "application/octet-stream",
    }
}
