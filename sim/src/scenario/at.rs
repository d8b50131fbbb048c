//! Reads and writes the `[[at]]` tables of a scenario file: the time, target and mark of each
//! fault. The `serde` attributes of [`Action`] and [`Fault`] define the other keys.

use serde::Serialize;

use crate::keys::{Fields, Table, ms, read, unknown, variant_names};
use crate::plan::{Action, Direction, Fault, MarkFault, Step, Target};

/// Another way to write `isolate`, which is read but never written.
const BLOCK_LINK: &str = "block-link";

/// Reads a fault.
pub(super) fn read_step(fields: &Fields<'_>, brokers: u8) -> Result<Step, String> {
    let at = read(fields, "t")?;
    let name = read_name(fields)?;
    let action = if name == BLOCK_LINK {
        read_block_link(fields)?
    } else if variant_names::<Action>().contains(&name.as_str()) {
        read(fields, "do")?
    } else {
        match read_fault(fields)? {
            Fault::AtMark(fault) if fields.value("node").is_none() => Action::AtMark(fault),
            fault => Action::Machine {
                fault,
                target: if brokers == 1 && !fields.has("node") {
                    Target::Node(1)
                } else {
                    read(fields, "node")?
                },
            },
        }
    };
    if brokers == 1 && !action.fits_single_node() {
        return Err(format!("do = {name:?} needs more than one broker"));
    }
    fields.done().map(|()| Step { at, action })
}

/// Writes a fault.
pub(super) fn write_step(step: &Step) -> Table {
    let table = Table::new("[[at]]").time("t", step.at);
    match &step.action {
        Action::Machine { target, fault } => write_fault(table, Some(*target), fault),
        Action::AtMark(fault) => write_at_mark(table, None, fault),
        action => write_variant(table, None, action),
    }
}

fn read_name(fields: &Fields<'_>) -> Result<String, String> {
    let name: String = read(fields, "do")?;
    let (actions, faults) = (variant_names::<Action>(), variant_names::<Fault>());
    let names = [actions, faults, &[BLOCK_LINK]].concat();
    if !names.contains(&name.as_str()) {
        return Err(unknown("do", &name, &names));
    }
    Ok(name)
}

fn read_block_link(fields: &Fields<'_>) -> Result<Action, String> {
    Ok(Action::Isolate {
        target: read(fields, "a")?,
        from: read(fields, "b")?,
        direction: match fields.flag("oneway")? {
            Some(true) => Direction::Out,
            _ => Direction::Both,
        },
        lasts: fields.time("for")?.unwrap_or_else(ms::<2_000>),
    })
}

/// Reads a fault of one machine, which waits for a mark if the table has the key `mark`.
fn read_fault(fields: &Fields<'_>) -> Result<Fault, String> {
    let fault: Fault = read(fields, "do")?;
    let Some(mark) = fields.text("mark")? else {
        return Ok(fault);
    };
    if !fault.is_io_error() && !matches!(fault, Fault::Kill { .. } | Fault::Power { .. }) {
        return Err("only kill, power-loss and the fail-* faults can have a mark".to_owned());
    }
    Ok(Fault::AtMark(MarkFault {
        mark: (mark != "*").then_some(mark),
        skip: fields.number("skip")?.unwrap_or(0),
        fault: Box::new(fault),
    }))
}

fn write_fault(table: Table, target: Option<Target>, fault: &Fault) -> Table {
    match fault {
        Fault::AtMark(fault) => write_at_mark(table, target, fault),
        fault => write_variant(table, target, fault),
    }
}

fn write_at_mark(table: Table, target: Option<Target>, fault: &MarkFault) -> Table {
    write_fault(table, target, &fault.fault)
        .text("mark", fault.mark.as_deref().unwrap_or("*"))
        .plain("skip", fault.skip)
}

/// Writes `do`, `node`, and then the other keys of an enum variant.
fn write_variant(table: Table, target: Option<Target>, variant: &impl Serialize) -> Table {
    table.with_variant(variant, |table| table.optional("node", target, Table::text))
}

#[cfg(test)]
mod tests {
    use crate::scenario::Scenario;

    #[test]
    fn the_error_for_an_invalid_step_names_the_key() {
        let cases = [
            ("do = 'kill'", "a table needs the key \"node\""),
            ("do = 'hang'", "a table needs the key \"node\""),
            ("do = 'kill', node = 'x'", "node: \"x\" is not a broker"),
            (
                "do = 'split', group = ['x']",
                "group: \"x\" is not a broker",
            ),
            (
                "do = 'kill', down = 'soon'",
                "down in at must be a duration",
            ),
            (
                "do = 'outage', keep = -1",
                "keep in at must be a non-negative",
            ),
            ("do = 'outage', kepe = 1", "did you mean \"keep\"?"),
            ("do = 'crash-voters', keep = 1", "need power_loss = true"),
            (
                "do = 'crash-voters', skip = 9999999999",
                "skip: invalid value",
            ),
            (
                "do = 'isolate', node = 1, direction = 'up'",
                "in direction is",
            ),
            ("do = 'power-loss-at', step = 'snyc'", "\"snyc\" in step is"),
            ("do = 'corrupt-file', node = 1", "needs the key \"file\""),
            ("do = 'bit-rot', other_partition = true", "other_partition"),
            (
                "do = 'blackout', node = 1, age = '1s'",
                "\"age\" in at is unknown",
            ),
            ("do = 'message', lost = true", "a match needs either kind"),
            ("do = 'message', match = { knd = 1 }", "\"knd\" in match is"),
        ];
        for (keys, expected) in cases {
            let text = format!("title = 'a'\nat = [{{ t = '1s', {keys} }}]");
            let error = Scenario::parse(&text).expect_err(keys);
            assert!(error.contains(expected), "{keys}: {error}");
        }
    }
}
