//! Sample requests and responses, and the checks of their encoding. The server's tests use this file
//! for the messages of the front ends.

use std::fmt::Debug;

use bytes::Bytes;
use highwater_protocol_peer::{BadReason, DecodeError, Field, Input, Output, Request};
use highwater_types::ClusterLevel;

/// An encoded value.
#[derive(Clone)]
pub(crate) struct Sample {
    pub name: String,
    pub bytes: Bytes,
    /// Decodes bytes as a value of the same type. The result tests whether that value round-trips.
    pub decode: fn(Bytes) -> Result<Box<dyn FnOnce() -> bool>, DecodeError>,
}

pub(crate) fn encoded(value: &impl Field) -> Bytes {
    let mut out = Output::new();
    value.put(&mut out);
    out.into_parts().concat().into()
}

impl Sample {
    /// Panics unless `value` round-trips.
    pub(crate) fn of<T: Field + PartialEq + Debug + 'static>(
        name: impl Into<String>,
        value: T,
    ) -> Self {
        let (name, bytes) = (name.into(), encoded(&value));
        assert_eq!(Input::decode(bytes.clone(), T::take), Ok(value), "{name}");
        let decode = |bytes| {
            let value = Input::decode(bytes, T::take)?;
            Ok(Box::new(move || Input::decode(encoded(&value), T::take) == Ok(value)) as _)
        };
        Self {
            name,
            bytes,
            decode,
        }
    }
}

/// The samples of `request` and of its `responses`.
pub(crate) fn exchange<R, const N: usize>(request: R, responses: [R::Response; N]) -> Vec<Sample>
where
    R: Request<Response: PartialEq + Debug> + PartialEq + Debug,
{
    let name = std::any::type_name::<R>()
        .rsplit("::")
        .next()
        .expect("a name");
    let name = format!("{name} {} v{}", R::KEY, R::VERSION);
    let responses = responses.map(|it| Sample::of(format!("{name} response"), it));
    let request = Sample::of(format!("{name} request"), request);
    std::iter::once(request).chain(responses).collect()
}

/// Checks that `samples` have the bytes in the golden `file` of each level from `first_level` on, and are rejected if truncated or extended.
pub(crate) fn check(samples: &[Sample], file: &str, first_level: ClusterLevel) {
    for Sample {
        name,
        bytes,
        decode,
        ..
    } in samples
    {
        let reason = |bytes| decode(bytes).map(drop).map_err(|error| error.reason);
        for len in 0..bytes.len() {
            assert_eq!(
                reason(bytes.slice(..len)),
                Err(BadReason::Short),
                "{name}, {len} bytes"
            );
        }
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(reason(longer.into()), Err(BadReason::Left(1)), "{name}");
    }
    highwater_golden::check(file, |level| {
        samples
            .iter()
            .filter(|_| level >= first_level)
            .map(|it| highwater_golden::line(&it.name, &it.bytes))
            .collect()
    });
}
