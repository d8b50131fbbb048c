//! The sets of types that a JSON Schema allows, and the order and equality of JSON values.

use std::cmp::Ordering;

use serde_json::Value;

/// A set of types, one bit for each of [`NAMES`].
pub(super) type Types = u8;

/// `number` stands for the numbers that are not integers.
pub(super) const NAMES: [&str; 7] = [
    "null", "boolean", "integer", "number", "string", "array", "object",
];

pub(super) const INTEGER: Types = 1 << 2;
pub(super) const NUMBER: Types = INTEGER | 1 << 3;
pub(super) const STRING: Types = 1 << 4;
pub(super) const ARRAY: Types = 1 << 5;
pub(super) const OBJECT: Types = 1 << 6;
pub(super) const ALL: Types = (1 << NAMES.len()) - 1;

/// A keyword that bounds a number, a length or a count.
pub(super) struct Bound {
    pub(super) keyword: &'static str,
    /// The types to which it applies.
    pub(super) types: Types,
    /// How a value within it compares to the limit.
    pub(super) side: Ordering,
    pub(super) is_exclusive: bool,
}

const fn bound(keyword: &'static str, types: Types, side: Ordering, is_exclusive: bool) -> Bound {
    Bound {
        keyword,
        types,
        side,
        is_exclusive,
    }
}

pub(super) const BOUNDS: [Bound; 10] = [
    bound("minimum", NUMBER, Ordering::Greater, false),
    bound("exclusiveMinimum", NUMBER, Ordering::Greater, true),
    bound("maximum", NUMBER, Ordering::Less, false),
    bound("exclusiveMaximum", NUMBER, Ordering::Less, true),
    bound("minLength", STRING, Ordering::Greater, false),
    bound("maxLength", STRING, Ordering::Less, false),
    bound("minItems", ARRAY, Ordering::Greater, false),
    bound("maxItems", ARRAY, Ordering::Less, false),
    bound("minProperties", OBJECT, Ordering::Greater, false),
    bound("maxProperties", OBJECT, Ordering::Less, false),
];

impl Bound {
    /// Whether the number `value` is within this bound at `limit`.
    pub(super) fn admits(&self, value: &Value, limit: &Value) -> bool {
        let order = compare(value, limit);
        order == Some(self.side) || order == Some(Ordering::Equal) && !self.is_exclusive
    }
}

/// The set for the value of `type`, which is a name or a list of them.
pub(super) fn parse(value: &Value) -> Option<Types> {
    let one = std::slice::from_ref(value);
    let names = value.as_array().map_or(one, Vec::as_slice);
    names.iter().try_fold(0, |set, name| {
        let bit = 1 << NAMES.iter().position(|known| name == known)?;
        Some(set | if name == "number" { NUMBER } else { bit })
    })
}

/// The name of one of `types`, which is not empty.
pub(super) fn name(types: Types) -> &'static str {
    NAMES[types.ilog2() as usize]
}

pub(super) fn of(value: &Value) -> Types {
    match value {
        Value::Null => 1,
        Value::Bool(_) => 2,
        Value::Number(number) if number.as_f64().is_some_and(|number| number.fract() == 0.0) => {
            INTEGER
        }
        Value::Number(_) => NUMBER & !INTEGER,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}

pub(super) fn integer(value: &Value) -> Option<i128> {
    value.as_number()?.as_i128()
}

/// Orders two numbers. Integers are compared exactly.
pub(super) fn compare(a: &Value, b: &Value) -> Option<Ordering> {
    match integer(a).zip(integer(b)) {
        Some((a, b)) => Some(a.cmp(&b)),
        None => a.as_f64()?.partial_cmp(&b.as_f64()?),
    }
}

/// Whether the number `value` is a multiple of the positive `factor`, apart from rounding.
pub(super) fn is_multiple(value: &Value, factor: &Value) -> bool {
    if let Some((value, factor)) = integer(value).zip(integer(factor)) {
        return value % factor == 0;
    }
    let Some((value, factor)) = value.as_f64().zip(factor.as_f64()) else {
        return false;
    };
    let quotient = value / factor;
    (quotient - quotient.round()).abs() <= quotient.abs() * 1e-15
}

/// Makes equal values identical: 1.0 becomes 1.
pub(super) fn normalize(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(object) => object.values_mut().for_each(normalize),
        Value::Number(number) if number.is_f64() => {
            let is_whole = |float: &f64| *float == (*float as i64) as f64;
            if let Some(float) = number.as_f64().filter(is_whole) {
                *number = (float as i64).into();
            }
        }
        _ => {}
    }
}
