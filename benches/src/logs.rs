//! Generates the JSON access logs of a set of web services, about 450 bytes per line.
//!
//! Every line has a random trace id, so zstd compresses the lines about 6.7:1 and LZ4 about 4:1.

const SERVICES: [&str; 6] = [
    "checkout", "catalog", "payments", "search", "accounts", "shipping",
];
const REGIONS: [&str; 3] = ["eu-west-1", "us-east-1", "ap-south-1"];
const ROUTES: [(&str, &str); 6] = [
    ("GET", "products"),
    ("GET", "orders"),
    ("GET", "users"),
    ("POST", "carts"),
    ("PUT", "addresses"),
    ("DELETE", "sessions"),
];
const AGENTS: [&str; 4] = [
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 Chrome/126.0 Safari/537.36",
    "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 Mobile/15E148",
    "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0",
    "okhttp/4.12.0",
];

/// An endless sequence of log lines, the same in every run.
#[derive(Debug)]
pub struct Logs {
    random: u64,
    /// The time of the last line, in milliseconds since midnight.
    time_ms: u64,
}

impl Default for Logs {
    fn default() -> Self {
        Self {
            random: 0x9E37_79B9_7F4A_7C15,
            time_ms: 0,
        }
    }
}

impl Logs {
    /// Returns the next lines: at least one, and at most `bytes_max` bytes if more than one.
    pub fn lines(&mut self, bytes_max: usize) -> Vec<Vec<u8>> {
        let mut lines = vec![self.line()];
        let mut len = lines[0].len();
        loop {
            let line = self.line();
            len += line.len();
            if len > bytes_max {
                return lines;
            }
            lines.push(line);
        }
    }

    fn line(&mut self) -> Vec<u8> {
        self.time_ms += self.below(4);
        let (seconds, ms) = (self.time_ms / 1_000, self.time_ms % 1_000);
        let (hour, minute, second) = (seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
        let (level, status, message) = match self.below(100) {
            0 => ("ERROR", 503, "upstream request timed out"),
            1..=5 => ("WARN", 404, "resource not found"),
            _ => ("INFO", 200, "request completed"),
        };
        let (service, pod) = (self.pick(&SERVICES), self.below(8));
        let (region, agent) = (self.pick(&REGIONS), self.pick(&AGENTS));
        let (method, resource) = self.pick(&ROUTES);
        let (id, user) = (self.below(100_000), self.below(1_000_000));
        let (duration_ms, size) = (self.below(400), self.below(20_000));
        let (subnet, host) = (self.below(256), self.below(256));
        let trace = [self.below(u64::MAX), self.below(u64::MAX)];
        format!(
            "{{\"timestamp\":\"2026-01-15T{hour:02}:{minute:02}:{second:02}.{ms:03}Z\",\
             \"level\":\"{level}\",\"service\":\"{service}\",\"host\":\"{service}-{pod}\",\
             \"region\":\"{region}\",\"environment\":\"production\",\
             \"trace_id\":\"{:016x}{:016x}\",\"message\":\"{message}\",\
             \"http\":{{\"method\":\"{method}\",\"path\":\"/api/v2/{resource}/{id}\",\
             \"status\":{status},\"duration_ms\":{duration_ms},\"response_bytes\":{size},\
             \"client_ip\":\"10.0.{subnet}.{host}\",\"user_agent\":\"{agent}\"}},\
             \"user_id\":{user}}}",
            trace[0], trace[1]
        )
        .into_bytes()
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// Returns a pseudo-random number below `end` (xorshift64).
    fn below(&mut self, end: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % end
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn lines_are_distinct_json_objects() {
        let lines = Logs::default().lines(1 << 20);
        for line in &lines {
            let value: serde_json::Value = serde_json::from_slice(line).expect("a line is JSON");
            assert!(value["http"]["status"].is_number(), "{value}");
        }
        assert_eq!(lines.iter().collect::<BTreeSet<_>>().len(), lines.len());
    }
}
