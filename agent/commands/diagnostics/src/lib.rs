//! The commands that diagnose a cluster: `doctor`, `explain` and `top`.
//!
//! The findings and requests that they share with other commands are in [`lictor_cli::diagnosis`].

#![forbid(unsafe_code)]

/// The last paragraph of the help for `explain` and `doctor`. This is a macro so that `concat!` can
/// use it.
macro_rules! format_help {
    () => {
        "

-format=json prints an object with the fields Verdict, Summary and Findings. Each finding has
Subject, Verdict, Text and Mend. Verdict is ok, warning, unknown or broken. Mend is the suggested
fix, and may be empty."
    };
}

mod doctor;
mod explain;
mod top;

use lictor_cli::{
    CommandEntry, Subcommand, api_flags, command_entry, diagnosis, dns, go_flags, intention,
    members, output, traffic_api,
};

pub static COMMANDS: &[CommandEntry] = &[
    command_entry::<doctor::DoctorCommand>(),
    command_entry::<explain::ExplainCommand>(),
    command_entry::<top::TopCommand>(),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_doctor_is_local_to_an_agent() {
        let takes_datacenter = |entry: &CommandEntry| {
            entry.command().debug_assert();
            entry.command().get_arguments().any(|it| it.get_long() == Some("datacenter"))
        };
        assert_eq!(Vec::from_iter(COMMANDS.iter().map(takes_datacenter)), [false, true, true]);
    }
}
