//! The hash slot of a key (Redis Cluster specification, "Key distribution model").

/// CRC16/XMODEM: polynomial 0x1021, initial value 0, not reflected.
pub fn crc16(bytes: &[u8]) -> u16 {
    // The lookups for one chunk do not wait for each other.
    let (chunks, rest) = bytes.as_chunks();
    let crc = chunks.iter().fold(0u16, |crc, &[a, b, c, d]| {
        let [high, low] = crc.to_be_bytes();
        TABLES[3][usize::from(a ^ high)]
            ^ TABLES[2][usize::from(b ^ low)]
            ^ TABLES[1][usize::from(c)]
            ^ TABLES[0][usize::from(d)]
    });
    rest.iter().fold(crc, |crc, &byte| (crc << 8) ^ TABLES[0][usize::from((crc >> 8) as u8 ^ byte)])
}

/// The slot, 0..16384, of `key`. When the key holds a `{` and a later `}` with something between the first
/// two of them, only that is hashed, so that such keys share a slot.
pub fn key_slot(key: &[u8]) -> u16 {
    crc16(hashtag(key).unwrap_or(key)) & 0x3FFF
}

fn hashtag(key: &[u8]) -> Option<&[u8]> {
    let start = key.iter().position(|&byte| byte == b'{')? + 1;
    let length = key[start..].iter().position(|&byte| byte == b'}')?;
    (length > 0).then(|| &key[start..start + length])
}

static TABLES: [[u16; 256]; 4] = [table(0), table(1), table(2), table(3)];

/// The checksum of each byte with this many zero bytes behind it.
const fn table(zeros: usize) -> [u16; 256] {
    let mut table = [0u16; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 * (1 + zeros) {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_values() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(key_slot(b"foo"), 12182);
        assert_eq!(key_slot(b"bar"), 5061);
        assert_eq!(key_slot(b""), 0);
    }

    #[test]
    fn the_first_non_empty_hashtag_counts() {
        assert_eq!(key_slot(b"{foo}.a"), key_slot(b"foo"));
        assert_eq!(key_slot(b"x{foo}{bar}"), key_slot(b"foo"));
        assert_eq!(key_slot(b"foo{}{bar}"), crc16(b"foo{}{bar}") & 0x3FFF);
        assert_eq!(key_slot(b"foo{{bar}}zap"), key_slot(b"{bar"));
        assert_eq!(key_slot(b"foo{bar"), crc16(b"foo{bar") & 0x3FFF);
        assert_eq!(key_slot(b"}{foo}"), key_slot(b"foo"));
    }
}
