//! Generates, prints, parses and shortens lists of operations.

use rand::{SeedableRng as _, rngs::StdRng};

use super::{exclusions, model::Model, operations::Operation};

/// Applies an operation to `model`, or returns the reason against it.
fn advance(model: &mut Model, operation: Operation) -> Result<(), String> {
    if let Some(reason) = exclusions::of_operation(model, operation) {
        return Err(format!("it is excluded, because {reason}"));
    }
    *model = operation.apply(model).ok_or("it is impossible here, or changes nothing")?;
    Ok(())
}

pub(super) fn generate(seed: u64, count: usize) -> Vec<Operation> {
    let (mut rng, mut model) = (StdRng::seed_from_u64(seed), Model::initial());
    let mut operations = Vec::from(Operation::draw_opening(&mut rng));
    operations.truncate(count);
    operations.retain(|operation| advance(&mut model, *operation).is_ok());
    while operations.len() < count {
        let drawn = Operation::draw(&mut rng, &model);
        operations.extend(drawn.filter(|operation| advance(&mut model, *operation).is_ok()));
    }
    operations
}

/// Returns one line of JSON for each operation.
pub(super) fn print(operations: &[Operation]) -> String {
    Vec::from_iter(operations.iter().map(|it| serde_json::to_string(it).unwrap())).join("\n")
}

/// Reads the output of [`print`]. Skips empty lines, and comments that start with `#`.
pub(super) fn parse(text: &str) -> Result<Vec<Operation>, String> {
    let (mut model, mut operations) = (Model::initial(), Vec::new());
    for (line, number) in text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..) {
        if !line.is_empty() && !line.starts_with('#') {
            let invalid = |reason| format!("correct or remove line {number}, {line}: {reason}");
            let operation = serde_json::from_str(line).map_err(|it| invalid(it.to_string()))?;
            advance(&mut model, operation).map_err(invalid)?;
            operations.push(operation);
        }
    }
    if operations.is_empty() { Err("list at least one operation".into()) } else { Ok(operations) }
}

/// Removes ever smaller groups of operations from a failing list. `fails_after` runs a list, and
/// returns the number of operations up to its failure.
pub(super) fn shorten(
    mut operations: Vec<Operation>,
    mut fails_after: impl FnMut(&[Operation]) -> Option<usize>,
) -> Vec<Operation> {
    let mut passing = vec![Vec::new()];
    let mut size = operations.len();
    while size > 1 {
        size = size.div_ceil(2);
        let mut start = 0;
        // The operations before the last one have already passed without it.
        while start + 1 < operations.len() {
            let (mut candidate, mut model) = (operations.clone(), Model::initial());
            candidate.drain(start..(start + size).min(operations.len() - 1));
            candidate.retain(|operation| advance(&mut model, *operation).is_ok());
            if !passing.contains(&candidate)
                && let Some(length) = fails_after(&candidate)
            {
                operations = candidate[..length].to_vec();
            } else {
                passing.push(candidate);
                start += size;
            }
        }
    }
    operations
}

#[test]
fn seed_determines_a_list_that_can_be_replayed() {
    let operations = generate(1, 500);
    assert_eq!(generate(1, 20), operations[..20]);
    assert_ne!(generate(2, 20), operations[..20]);
    let saved = format!("\u{feff}# seed 1\n\n{}\n", print(&operations)).replace('\n', "\r\n");
    assert_eq!(parse(&saved), Ok(operations));
}

#[test]
fn invalid_line_is_named() {
    for line in ["Rotate", r#"{"Repair":"Wan"}"#, r#"{"Add":["Db","Dc1",4]}"#] {
        let error = parse(&format!("\"RotateRoot\"\n{line}")).unwrap_err();
        assert!(error.contains(&format!("line 2, {line}")), "{error}");
    }
}

#[test]
fn shortened_list_has_only_the_cause() {
    let fails_after = |list: &[Operation]| {
        let delayed = list.iter().position(|it| *it == Operation::DelayWan(180))?;
        Some(delayed + 1 + list[delayed..].iter().position(|it| *it == Operation::RotateRoot)?)
    };
    let mut operations = generate(1, 2000);
    operations.truncate(fails_after(&operations).unwrap());
    assert!(operations.len() > 2);
    assert_eq!(shorten(operations, fails_after), [Operation::DelayWan(180), Operation::RotateRoot]);
}
