//! The form of [`Health`] inside a presence.

use super::WireError;
use super::fields::Fields;
use redisraft_model::status::health::{Health, Problem};

/// Stands for a number that is not known.
const UNKNOWN: u64 = u64::MAX;

pub(super) fn put(header: &mut Vec<u8>, health: &Health) {
    let Health { problem, lag_ms, disk_free_bytes, unheard, behind_ms } = health;
    header.push(problem.map_or(0, |problem| problem as u8));
    header
        .extend([lag_ms, disk_free_bytes].iter().flat_map(|number| number.unwrap_or(UNKNOWN).to_le_bytes()));
    header.extend((unheard.len() as u32).to_le_bytes());
    header.extend(unheard.iter().flat_map(|id| id.to_le_bytes()));
    header.extend((behind_ms.len() as u32).to_le_bytes());
    header.extend(behind_ms.iter().flat_map(|(id, ms)| [id, ms]).flat_map(|number| number.to_le_bytes()));
}

/// The lists grow only as their items are read, so a false count allocates nothing.
pub(super) fn take(fields: &mut Fields) -> Result<Health, WireError> {
    let problem = match fields.take(1)?[0] {
        0 => None,
        code => {
            let known = Problem::ALL.into_iter().find(|problem| *problem as u8 == code);
            Some(known.ok_or(WireError::UnknownProblem { code })?)
        }
    };
    let known = |number: u64| (number != UNKNOWN).then_some(number);
    Ok(Health {
        problem,
        lag_ms: known(fields.u64()?),
        disk_free_bytes: known(fields.u64()?),
        unheard: (0..fields.u32()?).map(|_| fields.u64()).collect::<Result<_, _>>()?,
        behind_ms: (0..fields.u32()?)
            .map(|_| Ok((fields.u64()?, fields.u64()?)))
            .collect::<Result<_, _>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_come_back_and_an_unknown_problem_or_a_false_count_does_not() {
        let unhealthy = Problem::ALL.map(|problem| Health {
            problem: Some(problem),
            lag_ms: Some(0),
            disk_free_bytes: Some(7),
            unheard: vec![2, 3],
            behind_ms: vec![(4, 2500)],
        });
        let read = |header: &[u8]| take(&mut Fields::new(0, header));
        for health in unhealthy.into_iter().chain([Health::default()]) {
            let mut header = Vec::new();
            put(&mut header, &health);
            assert_eq!(read(&header), Ok(health));
            assert!((0..header.len()).all(|end| read(&header[..end]).is_err()));
            assert!(read(&[&header[..17], &[0xff; 4], &header[21..]].concat()).is_err());
            header[0] = 99;
            assert_eq!(read(&header), Err(WireError::UnknownProblem { code: 99 }));
        }
    }
}
