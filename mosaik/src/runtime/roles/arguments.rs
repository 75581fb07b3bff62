//! Merges the flags of all roles into the program's command line.
//!
//! All nodes of a local cluster get the same arguments, so each accepts the flags of every role. The line is
//! therefore read once for each role that runs: with that role's flags as they are declared, and with copies of
//! the others that demand nothing.

use clap::{Arg, Command};

use crate::runtime::{flags, settings::SettingsError};

/// The flags of each role that has some.
#[derive(Default)]
pub(super) struct RoleArguments(Vec<(&'static str, Command)>);

impl RoleArguments {
    pub(super) fn add(&mut self, role: &'static str, declare: fn(Command) -> Command) {
        self.0.push((role, declare(Command::new(role))));
    }

    /// Adds the flags of all roles to those of `main`. Only those of `running` can be read, and are required.
    pub(super) fn merge(
        &self,
        mut program: Command,
        running: Option<&str>,
    ) -> Result<Command, SettingsError> {
        self.check(&program)?;

        for (role, own) in self.0.iter().filter(|(role, _)| Some(*role) == running) {
            program = program.args(own.get_arguments().map(|arg| arg.clone().help_heading(*role)));

            // Clap names a group after each struct, and two of those may both be called `Args`.
            for group in own.get_groups() {
                if program.get_groups().all(|known| known.get_id() != group.get_id()) {
                    program = program.group(group.clone());
                }
            }
        }

        for (role, other) in &self.0 {
            for arg in other.get_arguments() {
                if !program.get_arguments().any(|known| known.get_long() == arg.get_long()) {
                    let copy = self.optional_copy(role, arg, &program);
                    program = program.arg(copy);
                }
            }
        }
        Ok(program)
    }

    fn check(&self, program: &Command) -> Result<(), SettingsError> {
        let of_main = flags::arguments(program);
        for (role, command) in &self.0 {
            for arg in command.get_arguments() {
                let is_taken = |known: &&Arg| {
                    known.get_id() == arg.get_id()
                        || known.get_long() == arg.get_long()
                        || known.get_short().is_some_and(|short| arg.get_short() == Some(short))
                };
                if arg.get_long().is_none() || of_main.iter().any(is_taken) {
                    return Err(SettingsError::RoleArgument {
                        role,
                        argument: arg.get_id().to_string(),
                    });
                }
            }
        }
        Ok(())
    }

    /// Returns a flag that is written and described like this one, without its requirements and its parser.
    fn optional_copy(&self, role: &str, arg: &Arg, program: &Command) -> Arg {
        let has_flag =
            |command: &Command| command.get_arguments().any(|own| own.get_long() == arg.get_long());
        let roles = Vec::from_iter(
            self.0.iter().filter(|(_, command)| has_flag(command)).map(|(role, _)| *role),
        );
        let is_free =
            |short: &char| program.get_arguments().all(|known| known.get_short() != Some(*short));

        let mut copy = Arg::new(format!("{role}.{}", arg.get_id()))
            .long(arg.get_long().unwrap_or_default().to_owned())
            .aliases(arg.get_all_aliases().into_iter().flatten().map(str::to_owned))
            .short(arg.get_short().filter(is_free))
            .action(arg.get_action().clone())
            .require_equals(arg.is_require_equals_set())
            .allow_hyphen_values(arg.is_allow_hyphen_values_set())
            .allow_negative_numbers(arg.is_allow_negative_numbers_set())
            .hide(arg.is_hide_set())
            .help(arg.get_help().cloned().unwrap_or_default())
            .help_heading(format!("Role {}", roles.join(", ")))
            .default_values(arg.get_default_values());
        if let Some(range) = arg.get_num_args() {
            copy = copy.num_args(range);
        }
        if let Some(names) = arg.get_value_names() {
            copy = copy.value_names(names);
        }
        if let Some(variable) = arg.get_env().filter(|_| arg.get_action().takes_values()) {
            copy = copy.env(variable.to_owned()).hide_env_values(true);
        }
        copy
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, CommandFactory, FromArgMatches};

    use super::*;

    #[derive(clap::Parser)]
    struct Args {
        #[arg(long, short)]
        shared: bool,
    }

    mod api {
        #[derive(clap::Args, Debug, PartialEq)]
        pub struct Args {
            #[arg(long, default_value_t = 80)]
            pub port: u8,
            #[arg(long, conflicts_with = "port")]
            pub socket: Option<String>,
        }
    }

    #[derive(clap::Args, Debug, PartialEq)]
    struct Mailer {
        #[arg(long, default_value_t = 25)]
        port: u16,
        #[arg(long)]
        relay: String,
        #[arg(long, required_if_eq("relay", "private"))]
        password: Option<String>,
        #[arg(long, short)]
        quiet: bool,
    }

    fn parse<T: FromArgMatches>(role: &str, line: &str) -> Result<T, clap::Error> {
        let mut arguments = RoleArguments::default();
        arguments.add("api", api::Args::augment_args);
        arguments.add("mailer", Mailer::augment_args);

        let command = arguments.merge(Args::command(), Some(role)).unwrap();
        T::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)
    }

    #[test]
    fn role_reads_its_own_flags_and_accepts_those_of_others() {
        assert_eq!(
            parse("api", "app --relay private -q").ok(),
            Some(api::Args { port: 80, socket: None })
        );
        let mailer = |port| Some(Mailer { port, relay: "a".into(), password: None, quiet: false });
        assert_eq!(parse("mailer", "app --relay a --shared").ok(), mailer(25));
        assert_eq!(parse("mailer", "app --relay a --port 1 --socket s").ok(), mailer(1));
        assert_eq!(parse("mailer", "app --relay a --port 2525").ok(), mailer(2525));
    }

    #[test]
    fn only_the_running_role_has_requirements() {
        assert!(parse::<api::Args>("api", "app").is_ok());
        assert!(parse::<api::Args>("api", "app --port 1 --socket s").is_err());
        assert!(parse::<Mailer>("mailer", "app").unwrap_err().to_string().contains("--relay"));
    }

    #[test]
    fn positional_argument_and_flag_of_main_are_refused() {
        let declarations: [fn(Command) -> Command; 3] = [
            |role| role.arg(Arg::new("file")),
            |role| role.arg(Arg::new("own").long("shared")),
            |role| role.arg(Arg::new("own").long("own").short('s')),
        ];
        for declare in declarations {
            let mut arguments = RoleArguments::default();
            arguments.add("api", declare);
            let error = arguments.merge(Args::command(), None).unwrap_err();
            std::assert_matches!(error, SettingsError::RoleArgument { role: "api", .. });
        }
    }
}
