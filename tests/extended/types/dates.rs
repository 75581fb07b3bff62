//! Dates that release 0.1.5 wrote with chrono.

use chrono::{DateTime, Utc};
use mosaik::{
    jiff::Timestamp,
    primitives::{
        datum::schema_of,
        encoding::{decode, encode},
    },
    tickets::Expiration,
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
enum ReleasedExpiration {
    At(DateTime<Utc>),
    Never,
}

fn date(text: &str) -> DateTime<Utc> {
    text.parse().unwrap()
}

#[test]
fn expiration_keeps_its_bytes_and_its_fingerprint() {
    let fractions = ["", ".1", ".12", ".1234", ".123456", ".1234567", ".000000001"];
    let dates = fractions.map(|fraction| date(&format!("2027-01-10T08:30:00{fraction}Z")));
    for date in dates.into_iter().chain([DateTime::<Utc>::MIN_UTC, DateTime::<Utc>::MAX_UTC]) {
        let released = encode(&ReleasedExpiration::At(date)).unwrap();
        let read: Expiration = decode(&released).unwrap();
        assert_eq!(encode(&read).unwrap(), released, "{date}");
    }

    assert_eq!(
        schema_of::<Expiration>().fingerprint(),
        schema_of::<ReleasedExpiration>().fingerprint()
    );
}

#[test]
fn expiration_beyond_the_calendar_is_read_as_its_end() {
    for text in ["9999-12-31T23:59:59Z", "+20000-01-01T00:00:00Z"] {
        let released = encode(&ReleasedExpiration::At(date(text))).unwrap();
        assert_eq!(decode::<Expiration>(&released).unwrap(), Expiration::At(Timestamp::MAX));
    }
}
