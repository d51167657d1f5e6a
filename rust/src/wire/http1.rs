//! HTTP/1.1 messages (RFC 9112): the meaning of a request's headers, and reason phrases.

use crate::wire::http;

type Headers = Vec<(String, String)>;

/// A validated request head.
pub struct Head {
    pub is_http11: bool,
    pub headers: Headers,
    pub keep_alive: bool,
    /// The length of the body; None if it is chunked.
    pub length: Option<u64>,
    /// The client waits for "100 Continue".
    pub continues: bool,
}

impl Head {
    /// Validate a request head. The error is the HTTP status for the response.
    pub fn of(request: &httparse::Request<'_, '_>) -> Result<Head, u16> {
        let is_http11 = request.version == Some(1);
        let name = |name: &str| name.to_ascii_lowercase();
        let headers = request.headers.iter();
        let headers: Headers = headers.map(|h| (name(h.name), http::latin1(h.value))).collect();
        let length = length_of(&headers, is_http11)?;
        let hosts = headers.iter().filter(|header| header.0 == "host").count();
        if hosts > 1 || (hosts == 0 && is_http11) {
            return Err(400);
        }
        let has = |name, word| list_of(&headers, name).iter().any(|found| found == word);
        let keep_alive = match is_http11 {
            true => !has("connection", "close"),
            false => has("connection", "keep-alive"),
        };
        let continues = has("expect", "100-continue");
        Ok(Head { is_http11, headers, keep_alive, length, continues })
    }
}

/// Return the body's length (RFC 9112 §6), or None if it is chunked. The error is an HTTP status.
fn length_of(headers: &Headers, is_http11: bool) -> Result<Option<u64>, u16> {
    let codings = list_of(headers, "transfer-encoding");
    let mut lengths = headers.iter().filter(|header| header.0 == "content-length");
    let length = lengths.next();
    if headers.iter().any(|header| header.0 == "transfer-encoding") {
        // Refuse both headers together, and codings other than chunked: they allow smuggling.
        let fine = is_http11 && length.is_none() && codings == ["chunked"];
        return if fine { Ok(None) } else { Err(400) };
    }
    match length {
        None => Ok(Some(0)),
        Some(first) if lengths.any(|other| other.1 != first.1) => Err(400),
        Some((_, value)) => http::content_length(value.as_bytes()).map(Some).ok_or(400),
    }
}

/// The comma-separated words of all headers of this name, in lower case.
fn list_of(headers: &Headers, name: &str) -> Vec<String> {
    let values = headers.iter().filter(|header| header.0 == name);
    let words = values.flat_map(|header| header.1.split(','));
    words.map(|word| word.trim().to_ascii_lowercase()).filter(|word| !word.is_empty()).collect()
}

pub fn reason(status: u16) -> &'static str {
    match status {
        100 => "Continue",
        101 => "Switching Protocols",
        200 => "OK",
        201 => "Created",
        202 => "Accepted",
        204 => "No Content",
        206 => "Partial Content",
        301 => "Moved Permanently",
        302 => "Found",
        303 => "See Other",
        304 => "Not Modified",
        307 => "Temporary Redirect",
        308 => "Permanent Redirect",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        410 => "Gone",
        411 => "Length Required",
        412 => "Precondition Failed",
        413 => "Request Entity Too Large",
        414 => "Request URI Too Long",
        415 => "Unsupported Media Type",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        502 => "Bad Gateway",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        505 => "HTTP Version Not Supported",
        _ => "Status",
    }
}
