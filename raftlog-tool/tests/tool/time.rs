//! Times in `dump`, `find`, `stat` and `export`.

use redisraft::log::Kind;
use redisraft::node::timeline::Timestamp;

use crate::support::*;

/// Term 1 has writes at seconds 100 and 102. The leader of term 2 logs no times. Term 3 has a write at second 200.
fn fixture() -> Fixture {
    let fixture = Fixture::empty();
    let mut writer = fixture.create();
    for (term, time_ms, key) in [
        (1, Some(100_900), "a"),
        (1, None, "b"),
        (1, Some(102_000), "c"),
        (2, None, "d"),
        (3, Some(200_000), "e"),
    ] {
        if let Some(time_ms) = time_ms {
            writer.append(term, Kind::Normal, &Timestamp { time_ms, origin: 0, offset: 0 }.encode());
        }
        writer.append(term, Kind::Normal, &effects(&[&format!("SET {key} 1")]));
    }
    fixture
}

#[test]
fn entries_are_shown_and_chosen_with_their_times() {
    let fixture = fixture();
    let found = json_lines(&run(0, &["find", "--key", "*", "--format", "jsonl", &fixture.name]));
    let times: Vec<_> = found.iter().map(|found| found["time"].as_str().map(|time| &time[14..])).collect();
    assert_eq!(times, [Some("01:40Z"), Some("01:40Z"), Some("01:42Z"), None, Some("03:20Z")]);
    let dump = command(&["dump", "--since", "1970-01-01T01:01:42", "--until", "@200", &fixture.name])
        .env("TZ", "CET-1")
        .output();
    let expected = [
        "4 term 1 normal 107 bytes at 1970-01-01T01:01:42+01:00",
        "    (timestamp)",
        "5 term 1 normal 27 bytes at 1970-01-01T01:01:42+01:00",
        r#"    "SET" "c" "1""#,
    ];
    assert_eq!(lines(&text(&dump.unwrap().stdout)), expected);
    let stat = json(&run(0, &["stat", "--format", "json", &fixture.name]));
    assert_eq!([&stat["first_time"], &stat["last_time"]], ["1970-01-01T00:01:40Z", "1970-01-01T00:03:20Z"]);
}

#[test]
fn an_export_ends_before_a_time_or_says_why_it_cannot() {
    let fixture = fixture();
    assert_eq!(run(0, &["export", "--until", "@100", &fixture.name]), "");
    for until in ["@101", "@102"] {
        assert_eq!(
            run(0, &["export", "--until", until, &fixture.name]).as_bytes(),
            effects(&["SET a 1", "SET b 1"])
        );
    }
    for (until, reason) in
        [("@150", "whether entry 6 was before"), ("@201", "the last time"), ("noon", "2026-12-23T14:05")]
    {
        assert!(complaint(2, &["export", "--until", until, &fixture.name]).contains(reason), "{until}");
    }
    assert!(complaint(2, &["export", "--until", "@1", &Fixture::standard().name]).contains("holds no times"));
}
