//! Random requests to `/v2/keys`.
//!
//! The two servers assign different indexes, so a request refers to an index by the number of the successful write that got it.
//! `{n}` stands for the index of the nth write, and `[n]` for the name of the in-order key with that index. Key names and values
//! contain no digits.

use reeve_testing::random::Random;

/// TTLs are multiples of this many seconds, so that nothing expires and the remaining time can be rounded.
pub const TTL_UNIT: u64 = 100_000;

const NAMES: [&str; 9] = ["a", "a", "a", "b", "b", "a-b", "ab", "_h", "%C3%A9%20%25"];
const VALUES: [&str; 9] = [
    "x",
    "x",
    "y",
    "y",
    "",
    "two+words",
    "%3C%26%22%5C%0A%00%E2%80%A8",
    "%FF%E2%82",
    "a=b",
];
const TRUE: [&str; 6] = ["true", "true", "1", "t", "TRUE", "True"];
const MALFORMED: [&str; 21] = [
    "prevIndex=x",
    "prevIndex=-1",
    "prevIndex=",
    "prevIndex=%2B1",
    "waitIndex=18446744073709551616",
    "recursive=yes",
    "sorted=",
    "wait=tRUE",
    "dir=2",
    "quorum",
    "stream=no",
    "noValueOnSuccess=on",
    "prevValue=",
    "ttl=1.5",
    "ttl=-1",
    "prevExist=maybe",
    "refresh=x",
    "refresh=true",
    "value=%zz",
    "unknown=%",
    "a=b;c=d",
];

#[derive(Clone, Debug)]
pub struct Request {
    pub method: &'static str,
    pub key: String,
    pub query: Vec<String>,
    pub form: Vec<String>,
}

impl Request {
    pub fn new(method: &'static str, key: &str, query: &str) -> Self {
        Request {
            method,
            key: key.to_owned(),
            query: vec![query.to_owned()],
            form: Vec::new(),
        }
    }
}

pub struct Generator {
    pub random: Random,
    /// Recently written keys, each with the number of the write that set it.
    pub recent: Vec<(String, usize)>,
}

impl Generator {
    pub fn key(&mut self) -> String {
        let random = &mut self.random;
        let (mut key, depth) = match random.below(100) {
            0..2 => (String::new(), 0),
            2..55 if !self.recent.is_empty() => {
                (random.pick(&self.recent).0.clone(), random.below(8) / 7)
            }
            _ => (String::new(), 1 + random.below(3)),
        };
        for _ in 0..depth {
            key = format!("{key}/{}", random.pick(&NAMES));
        }
        key
    }

    pub fn request(&mut self) -> Request {
        let mut request = Request::new("GET", &self.key(), "");
        let mut fields = Vec::new();
        let flags: &[(&str, u64)] = match self.random.below(100) {
            0..24 => &[("recursive", 50), ("sorted", 50), ("quorum", 20)],
            24..26 => {
                request.method = *self.random.pick(&["HEAD", "HEAD", "PATCH"]);
                &[("recursive", 50)]
            }
            26..72 => {
                request.method = "PUT";
                self.add_write_fields(&mut fields);
                self.add_condition(&request.key, &mut fields);
                &[("dir", 20), ("noValueOnSuccess", 5), ("prevExist", 20)]
            }
            72..79 => {
                request.method = "POST";
                self.add_write_fields(&mut fields);
                &[("dir", 20), ("noValueOnSuccess", 5)]
            }
            _ => {
                request.method = "DELETE";
                self.add_condition(&request.key, &mut request.query);
                &[("dir", 40), ("recursive", 25), ("noValueOnSuccess", 5)]
            }
        };
        self.finish(request, fields, flags)
    }

    /// Adds each of `flags` with its probability in percent, and spreads the fields over the query and the form.
    fn finish(
        &mut self,
        mut request: Request,
        mut fields: Vec<String>,
        flags: &[(&str, u64)],
    ) -> Request {
        let random = &mut self.random;
        for (name, percent) in flags {
            if random.chance(*percent, 100) {
                fields.push(format!("{name}={}", random.pick(&TRUE)));
            } else if random.chance(12, 100) {
                fields.push(format!("{name}={}", random.pick(&["false", "0", "F"])));
            }
        }
        while random.chance(6, 100) {
            fields.push((*random.pick(&MALFORMED)).to_owned());
        }
        if random.chance(1, 100) {
            // etcd ignores `wait` in a quorum read. Insert these fields first, so that a later `quorum` field cannot make the
            // request block.
            request.query.insert(0, "wait=true&quorum=true".to_owned());
        }
        for field in fields {
            // etcd ignores the body of a GET or DELETE, so fields are rarely put in the body of those requests.
            let has_form = matches!(request.method, "PUT" | "POST");
            if random.chance(if has_form { 60 } else { 3 }, 100) {
                request.form.push(field);
            } else {
                request.query.push(field);
            }
        }
        if random.chance(5, 100) {
            request.key.push('/');
        }
        request
    }

    fn add_write_fields(&mut self, fields: &mut Vec<String>) {
        let random = &mut self.random;
        let refresh = random.chance(12, 100);
        if refresh {
            fields.push("refresh=true".to_owned());
        }
        // Occasionally send a second value, to check which of the two takes precedence.
        for percent in [if refresh { 5 } else { 80 }, 3] {
            if random.chance(percent, 100) {
                fields.push(format!("value={}", random.pick(&VALUES)));
            }
        }
        if refresh || random.chance(25, 100) {
            fields.push(format!("ttl={}", (1 + random.below(3)) * TTL_UNIT));
        } else if random.chance(5, 100) {
            fields.push("ttl=".to_owned());
        }
    }

    fn add_condition(&mut self, key: &str, fields: &mut Vec<String>) {
        let random = &mut self.random;
        if random.chance(15, 100) {
            fields.push(format!("prevValue={}", random.pick(&VALUES)));
        }
        if random.chance(15, 100) && !self.recent.is_empty() {
            let last_write = self.recent.iter().rfind(|(recent, _)| recent == key);
            let last_write = last_write.filter(|_| random.chance(80, 100));
            let (_, write) = last_write.unwrap_or(random.pick(&self.recent));
            fields.push(format!("prevIndex={{{write}}}"));
        } else if random.chance(2, 100) {
            fields.push("prevIndex=0".to_owned());
        }
    }
}
