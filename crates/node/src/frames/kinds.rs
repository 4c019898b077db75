//! The kinds of frames: the number of each on the wire, and the lowest protocol version still in use that has it.
//!
//! A released kind never changes its number or its form. A peer is never sent a kind of a later version than its own.

use super::WireError;

/// Defines an enum of kinds for each family, so that its decoder must handle them all, and [`Family`].
macro_rules! kinds {
    ($($family:ident { $($kind:ident = $number:literal since $version:literal,)+ })+) => {
        /// The variants of [`Frame`](super::Frame).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Family {
            $($family,)+
        }

        /// The family and the protocol version of the kind with this number, if there is one.
        #[deny(unreachable_patterns)] // two kinds have one number
        pub fn look_up(number: u8) -> Option<(Family, u32)> {
            match number {
                $($($number => Some((Family::$family, $version)),)+)+
                _ => None,
            }
        }

        $(
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            #[repr(u8)]
            pub enum $family {
                $($kind = $number,)+
            }

            impl $family {
                /// The lowest protocol version that has this kind.
                pub fn since(self) -> u32 {
                    match self {
                        $(Self::$kind => $version,)+
                    }
                }
            }

            impl TryFrom<u8> for $family {
                type Error = WireError;

                fn try_from(kind: u8) -> Result<Self, WireError> {
                    match kind {
                        $($number => Ok(Self::$kind),)+
                        _ => Err(WireError::UnknownKind { kind }),
                    }
                }
            }
        )+
    };
}

kinds! {
    Raft {
        PreVote = 1 since 4,
        PreVoteReply = 2 since 4,
        Vote = 3 since 4,
        VoteReply = 4 since 4,
        Append = 5 since 4,
        Appended = 6 since 4,
        Refused = 7 since 4,
        TimeoutNow = 8 since 4,
        Forgot = 9 since 4,
        Remember = 10 since 4,
        Missing = 11 since 4,
    }
    Entry {
        Fetch = 32 since 4,
        Fetched = 33 since 4,
    }
    Membership {
        MyAddress = 48 since 4,
        RemoveMe = 49 since 4,
        RemoveRefused = 50 since 4,
        YouWereRemoved = 51 since 4,
        AddressOf = 52 since 4,
        NodeMetadata = 53 since 4,
    }
    Snapshot {
        Offer = 64 since 4,
        Want = 65 since 4,
        Part = 66 since 4,
    }
    Read {
        Ask = 80 since 4,
        Index = 81 since 4,
    }
    Watched {
        Clues = 88 since 5,
    }
    Comparison {
        Compare = 96 since 4,
        Digest = 97 since 4,
        Differs = 98 since 4,
        Renew = 99 since 4,
        Values = 100 since 4,
        Overruled = 109 since 5,
    }
    Slices {
        Read = 101 since 4,
        Readout = 102 since 4,
        Unread = 103 since 4,
        Differs = 104 since 4,
    }
    Presence {
        Presence = 112 since 4,
        Duplicate = 113 since 4,
    }
    Clock {
        Ask = 116 since 5,
        Time = 117 since 5,
        Excuse = 118 since 5,
    }
    Fork {
        Ask = 120 since 4,
        Agree = 121 since 4,
        Busy = 122 since 4,
        Pause = 123 since 4,
        Noted = 124 since 4,
        Resumed = 125 since 4,
    }
    Rollback {
        Ask = 128 since 4,
        States = 129 since 4,
        Refused = 130 since 4,
    }
    Failure {
        Keys = 136 since 5,
        Snapshot = 137 since 5,
        Refused = 138 since 5,
        Mended = 139 since 5,
        Crashes = 140 since 5,
    }
    Sharing {
        Ask = 160 since 4,
        Outcome = 161 since 4,
        Check = 162 since 4,
        Checked = 163 since 4,
        Profile = 164 since 4,
    }
    Rotation {
        Rotate = 176 since 4,
        Rotated = 177 since 4,
        Ask = 178 since 4,
        Held = 179 since 4,
        Order = 180 since 4,
    }
}

/// Whether a peer that speaks `version` knows the kind with this number.
pub fn is_known_in(number: u8, version: u32) -> bool {
    look_up(number).is_some_and(|(_, since)| since <= version)
}
