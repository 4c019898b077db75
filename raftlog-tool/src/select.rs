//! Selects entries and commands.

use std::ops::{Range, RangeInclusive};

use clap::{Args, ValueEnum};
use jiff::Timestamp;
use redisraft_restore::given_time::GivenTime;
use redisraft_storage::log::record::RecordType;
use redisraft_text::glob;

use crate::effects::EffectKeys;
use crate::failure::{Failure, despite_damage};
use crate::pattern::unescape;
use crate::source::{Item, Outline, Source};
use crate::time::{self, Crossings};
use redisraft_resp::{Effect, effects};

/// Options that choose entries.
#[derive(Args, Clone, Debug, Default)]
pub struct Selection {
    /// From this index on
    #[arg(long, value_name = "INDEX", help_heading = "Which entries")]
    pub from: Option<u64>,
    /// Up to this index, included
    #[arg(long, value_name = "INDEX", help_heading = "Which entries")]
    pub to: Option<u64>,
    /// Only writes from this time on: 2026-12-23T14:05, '10 minutes ago', or as a log prints it; in the local time
    /// zone unless it names another
    #[arg(long, value_name = "TIME", value_parser = GivenTime::parse, help_heading = "Which entries")]
    pub since: Option<GivenTime>,
    /// Only writes before this time
    #[arg(long, value_name = "TIME", value_parser = GivenTime::parse, help_heading = "Which entries")]
    pub until: Option<GivenTime>,
    /// Only entries of this term
    #[arg(long, value_name = "TERM", help_heading = "Which entries")]
    pub term: Option<u64>,
    /// Only entries of these types
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', help_heading = "Which entries")]
    pub types: Vec<TypeName>,
    /// Only commands that work in this database
    #[arg(long, value_name = "NUMBER", help_heading = "Which entries")]
    pub db: Option<u64>,
}

impl Selection {
    /// Says on stderr if the ends of a range are the wrong way round. An empty result would pass for "no such write".
    pub fn say_if_reversed(&self) {
        if let Some((from, to)) = self.from.zip(self.to).filter(|(from, to)| from > to) {
            eprintln!("raftlog-tool: --from {from} is greater than --to {to}, so nothing is selected");
        }
        if self.since.zip(self.until).is_some_and(|(since, until)| since.second >= until.second) {
            eprintln!(
                "raftlog-tool: --since is not before --until, which is excluded, so nothing is selected"
            );
        }
    }

    /// Says on stderr how the times were understood, and whether the log's clock passes one of them more than once.
    pub fn say_times(&self, source: &mut Source) -> Result<(), Failure> {
        self.say_if_reversed();
        for (flag, given) in [("--since", self.since), ("--until", self.until)] {
            let Some(given) = given else { continue };
            time::say(&given, flag);
            despite_damage(Crossings::of(given.second, source).map(|crossings| {
                if let Some(step) = crossings.step_back() {
                    eprintln!(
                        "raftlog-tool: {step}, across {flag}: entries are chosen by their own times, and some of those \
                         are wrong; choose by --from and --to instead"
                    );
                }
            }))?;
        }
        Ok(())
    }
}

/// The type of a record, by the name that the tool prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum TypeName {
    /// Effects of commands
    Normal,
    /// First entry of a term
    NoOp,
    /// The members of the cluster
    Membership,
    /// Drops an entry and all after it (with --headers)
    Truncate,
    /// Says which META was durable (with --headers)
    Mark,
    /// Ends a segment (with --headers)
    Seal,
    /// Repeats a membership (with --headers)
    Copy,
}

impl TypeName {
    pub fn of(record_type: RecordType) -> TypeName {
        match record_type {
            RecordType::Normal => TypeName::Normal,
            RecordType::NoOp => TypeName::NoOp,
            RecordType::Membership => TypeName::Membership,
            RecordType::Truncate => TypeName::Truncate,
            RecordType::Mark => TypeName::Mark,
            RecordType::Seal => TypeName::Seal,
            RecordType::Copy => TypeName::Copy,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            TypeName::Normal => "normal",
            TypeName::NoOp => "no-op",
            TypeName::Membership => "membership",
            TypeName::Truncate => "truncate",
            TypeName::Mark => "mark",
            TypeName::Seal => "seal",
            TypeName::Copy => "copy",
        }
    }
}

/// A selection, prepared for matching.
pub struct Filter {
    indexes: RangeInclusive<u64>,
    times: Option<Range<Timestamp>>,
    term: Option<u64>,
    types: Vec<TypeName>,
    db: Option<u64>,
    key: Option<Vec<u8>>,
    /// Also select records that are not entries, and entries that were truncated or purged.
    all_records: bool,
}

impl Filter {
    pub fn new(selection: &Selection, key: Option<&str>, all_records: bool) -> Filter {
        Filter {
            indexes: selection.from.unwrap_or(0)..=selection.to.unwrap_or(u64::MAX),
            times: selection.since.or(selection.until).map(|_| {
                selection.since.map_or(Timestamp::MIN, |since| since.second)
                    ..selection.until.map_or(Timestamp::MAX, |until| until.second)
            }),
            term: selection.term,
            types: selection.types.clone(),
            db: selection.db,
            key: key.map(unescape),
            all_records,
        }
    }

    /// Only the last `count` entries of the log.
    pub fn only_last(&mut self, count: u64, outline: &Outline) {
        let from = outline.last_index.saturating_add(1).saturating_sub(count);
        self.indexes = from.max(*self.indexes.start())..=*self.indexes.end();
    }

    pub fn indexes(&self) -> &RangeInclusive<u64> {
        &self.indexes
    }

    /// Whether the filter looks at more than the index.
    pub fn looks_inside(&self) -> bool {
        self.term.is_some() || self.times.is_some() || !self.types.is_empty() || self.by_command()
    }

    /// Whether the filter selects single commands.
    pub fn by_command(&self) -> bool {
        self.key.is_some() || self.db.is_some()
    }

    pub fn takes(&self, item: &Item) -> bool {
        let record = &item.read.record;
        self.takes_record(item)
            && (!self.by_command()
                || record.record_type == RecordType::Normal && self.takes_one_of(record.payload))
    }

    /// Whether a record is chosen, its commands apart.
    pub fn takes_record(&self, item: &Item) -> bool {
        let record = &item.read.record;
        (self.all_records || item.is_live())
            && self.indexes.contains(&record.header.index)
            && self.times.as_ref().is_none_or(|times| item.time.is_some_and(|time| times.contains(&time)))
            && self.term.is_none_or(|term| record.header.term == term)
            && (self.types.is_empty() || self.types.contains(&TypeName::of(record.record_type)))
    }

    /// Whether a command concerns all keys of a database that is chosen.
    pub fn concerns(&self, effect: &Effect) -> bool {
        let everywhere = effect.is("FLUSHALL") || effect.is("SWAPDB");
        effect.concerns_all_keys() && (everywhere || self.db.is_none_or(|db| effect.database == db))
    }

    fn takes_one_of(&self, payload: &[u8]) -> bool {
        let mut walk = effects(payload);
        while let Some(effect) = walk.step() {
            if self.takes_command(&effect) {
                return true;
            }
        }
        false
    }

    /// Whether a command is selected. A filter on keys leaves out commands without keys. A filter on databases leaves
    /// out `SELECT`, `MULTI`, `EXEC` and timestamps.
    pub fn takes_command(&self, effect: &Effect) -> bool {
        if !self.by_command() {
            return true;
        }
        let frames = ["SELECT", "MULTI", "EXEC", "PING"].iter().any(|name| effect.is(name));
        self.db.is_none_or(|db| effect.database == db && !frames)
            && self.key.as_ref().is_none_or(|key| effect.keys().any(|own| glob::matches(key, own)))
    }
}
