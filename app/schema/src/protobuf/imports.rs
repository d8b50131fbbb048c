//! The files that registry clients import without a reference, apart from `google/protobuf/`.
//!
//! They declare the names and numbers of the fields, which is all that comparing and decoding need.

/// The text of the file with the path `name`.
pub(super) fn text_of(name: &str) -> Option<String> {
    let (directory, file) = name.strip_suffix(".proto")?.rsplit_once('/')?;
    let body = match directory {
        "google/type" => google_type(file)?,
        "confluent" | "confluent/type" | "confluent/types" => confluent(directory, file)?,
        _ => return None,
    };
    let package = directory.replace('/', ".");
    Some(format!("syntax = \"proto3\"; package {package}; {body}"))
}

fn confluent(directory: &str, file: &str) -> Option<String> {
    Some(match (directory, file) {
        ("confluent", "meta") => {
            let kinds = [
                "File file",
                "Message message",
                "Field field",
                "Enum enum",
                "EnumValue enum_value",
            ];
            let extend = |(kind, name)| {
                format!("extend google.protobuf.{kind}Options {{ Meta {name}_meta = 1088; }}")
            };
            let extensions = kinds.iter().filter_map(|kind| kind.split_once(' '));
            let meta =
                "string doc|map<string, string> params|repeated string tags|repeated Rule rules";
            import("descriptor")
                + &message("Meta", meta)
                + &message("Rule", "string name|string doc|string expr|string sql")
                + &String::from_iter(extensions.map(extend))
        }
        ("confluent/type", "decimal") => {
            message("Decimal", "bytes value|uint32 precision|int32 scale")
        }
        ("confluent/type", "variant") => message("Variant", "bytes metadata|bytes value"),
        ("confluent/types", "decimal") => {
            "import public \"confluent/type/decimal.proto\";".to_owned()
        }
        _ => return None,
    })
}

fn google_type(file: &str) -> Option<String> {
    const DATE: &str = "int32 year|int32 month|int32 day";
    const TIME: &str = "int32 hours|int32 minutes|int32 seconds|int32 nanos";
    Some(match file {
        "calendar_period" => enumeration(
            "CalendarPeriod",
            "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR",
        ),
        "color" => {
            let fields = "float red|float green|float blue|google.protobuf.FloatValue alpha";
            import("wrappers") + &message("Color", fields)
        }
        "date" => message("Date", DATE),
        "datetime" => format!(
            "{}message DateTime {{ {} oneof time_offset {{ google.protobuf.Duration utc_offset = 8; \
             TimeZone time_zone = 9; }} }}{}",
            import("duration"),
            numbered(&format!("{DATE}|{TIME}")),
            message("TimeZone", "string id|string version")
        ),
        "dayofweek" => enumeration(
            "DayOfWeek",
            "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY",
        ),
        "decimal" => message("Decimal", "string value"),
        "expr" => message(
            "Expr",
            "string expression|string title|string description|string location",
        ),
        "fraction" => message("Fraction", "int64 numerator|int64 denominator"),
        "interval" => {
            let fields = "google.protobuf.Timestamp start_time|google.protobuf.Timestamp end_time";
            import("timestamp") + &message("Interval", fields)
        }
        "latlng" => message("LatLng", "double latitude|double longitude"),
        "localized_text" => message("LocalizedText", "string text|string language_code"),
        "money" => message("Money", "string currency_code|int64 units|int32 nanos"),
        "month" => enumeration(
            "Month",
            "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER \
             NOVEMBER DECEMBER",
        ),
        "phone_number" => format!(
            "message PhoneNumber {{ {} oneof kind {{ {} }} string extension = 3; }}",
            message("ShortCode", "string region_code|string number"),
            numbered("string e164_number|ShortCode short_code")
        ),
        "postal_address" => message(
            "PostalAddress",
            "int32 revision|string region_code|string language_code|string postal_code|\
             string sorting_code|string administrative_area|string locality|string sublocality|\
             repeated string address_lines|repeated string recipients|string organization",
        ),
        "quaternion" => message("Quaternion", "double x|double y|double z|double w"),
        "timeofday" => message("TimeOfDay", TIME),
        _ => return None,
    })
}

fn import(well_known: &str) -> String {
    format!("import \"google/protobuf/{well_known}.proto\";")
}

/// `fields` are separated by `|`, and are numbered from 1.
fn numbered(fields: &str) -> String {
    let fields = fields.split('|').zip(1..);
    String::from_iter(fields.map(|(field, number)| format!("{field} = {number};")))
}

fn message(name: &str, fields: &str) -> String {
    format!("message {name} {{ {} }}", numbered(fields))
}

fn enumeration(name: &str, values: &str) -> String {
    let values = values.split(' ').zip(0..);
    let values = String::from_iter(values.map(|(value, number)| format!("{value} = {number};")));
    format!("enum {name} {{ {values} }}")
}
