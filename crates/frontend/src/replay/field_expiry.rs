//! Recognizes the commands after which fields of a hash or members of a set may expire.

/// Whether the command can leave hash fields or set members with a time to live, as `HEXPIRE` and `RESTORE` can.
pub fn lets_fields_expire(name: &[u8]) -> bool {
    [
        &b"hexpire"[..],
        b"hpexpire",
        b"hexpireat",
        b"hpexpireat",
        b"hsetex",
        b"hgetex",
        b"sexpire",
        b"spexpire",
        b"sexpireat",
        b"spexpireat",
        b"saddex",
        b"restore",
        b"restore-asking",
    ]
    .iter()
    .any(|known| name.eq_ignore_ascii_case(known))
}
