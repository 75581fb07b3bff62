//! The valid signatures of `main` and of the roles' functions, in a program with roles.
//!
//! The last parameter of each trait only keeps its implementations apart; the compiler infers it.

use std::process::Termination;

use clap::{ArgMatches, Command};

use crate::{
    network::{RoleArgs, Setup},
    runtime::parameters::MainArgs,
};

/// The values from which a function gets its arguments. `V` is the value of `main`.
#[derive(Debug)]
pub struct RoleInput<'a, N, V> {
    pub(super) networks: &'a N,
    pub(super) matches: &'a ArgMatches,
    pub(super) setup: &'a V,
}

/// The function of a role, or `main`.
#[diagnostic::on_unimplemented(
    message = "this cannot be the function of a role",
    label = "expected an `async fn` that takes nothing, or begins with the first parameter of `main`",
    note = "write `async fn validator(network: Network)` or `async fn validator(network: Network, args: Args)`",
    note = "further parameters can be the `Args` of `main`, a `RoleArgs<T>`, and the `Setup<T>` that `main` returns"
)]
pub trait RoleFunction<N, A, V, Parameters>: 'static {
    /// The function's result.
    type Output: 'static;

    /// Adds the flags of the function's [`RoleArgs`].
    fn arguments(command: Command) -> Command;

    /// Calls the function.
    fn start(
        &self,
        input: &RoleInput<'_, N, V>,
    ) -> Result<impl Future<Output = Self::Output> + 'static, clap::Error>;
}

#[diagnostic::do_not_recommend]
impl<N, A, V, Fut: Future + 'static, F: Fn() -> Fut + 'static> RoleFunction<N, A, V, ()> for F {
    type Output = Fut::Output;

    fn arguments(command: Command) -> Command {
        command
    }

    fn start(
        &self,
        _: &RoleInput<'_, N, V>,
    ) -> Result<impl Future<Output = Fut::Output> + 'static, clap::Error> {
        Ok(self())
    }
}

macro_rules! role_function {
    ($($parameter:ident $kind:ident),*) => {
        #[diagnostic::do_not_recommend]
        impl<N: Clone, A, V, Fut, F, $($parameter, $kind),*> RoleFunction<N, A, V, (N, $(($parameter, $kind),)*)> for F
        where
            Fut: Future + 'static,
            F: Fn(N, $($parameter),*) -> Fut + 'static,
            $($parameter: RoleParameter<A, V, $kind>,)*
        {
            type Output = Fut::Output;

            fn arguments(command: Command) -> Command {
                $(let command = $parameter::arguments(command);)*
                command
            }

            fn start(
                &self,
                input: &RoleInput<'_, N, V>,
            ) -> Result<impl Future<Output = Fut::Output> + 'static, clap::Error> {
                Ok(self(input.networks.clone(), $($parameter::read(input.matches, input.setup)?),*))
            }
        }
    };
}

role_function!();
role_function!(P1 K1);
role_function!(P1 K1, P2 K2);
role_function!(P1 K1, P2 K2, P3 K3);

/// A parameter of a role after the first.
pub trait RoleParameter<A, V, Kind>: Sized {
    /// Adds the flags that only this role has.
    fn arguments(command: Command) -> Command {
        command
    }

    /// Builds the argument. Each function gets its own, so that arguments need not be `Clone`.
    fn read(matches: &ArgMatches, setup: &V) -> Result<Self, clap::Error>;
}

impl<A: MainArgs, V> RoleParameter<A, V, ()> for A {
    fn read(matches: &ArgMatches, _: &V) -> Result<Self, clap::Error> {
        A::from_matches(matches)
    }
}

impl<A, V, T: clap::Args> RoleParameter<A, V, RoleArgs<()>> for RoleArgs<T> {
    fn arguments(command: Command) -> Command {
        T::augment_args(command)
    }

    fn read(matches: &ArgMatches, _: &V) -> Result<Self, clap::Error> {
        T::from_arg_matches(matches).map(Self)
    }
}

impl<A, T: Clone> RoleParameter<A, Self, Setup<()>> for Setup<T> {
    fn read(_: &ArgMatches, setup: &Self) -> Result<Self, clap::Error> {
        Ok(setup.clone())
    }
}

/// The result of `main`.
#[diagnostic::on_unimplemented(
    message = "the `main` of a program with roles cannot return `{Self}`",
    label = "expected `()`, `ExitCode`, `Setup<T>` or a `Result` of those",
    note = "to give the roles a value, wrap it in `mosaik::network::Setup`"
)]
pub trait MainOutput<Kind> {
    /// The value for the roles.
    type Value;
    /// The result without that value.
    type Rest;

    /// There is a value unless the rest is an error.
    fn split(self) -> (Option<Self::Value>, Self::Rest);
}

#[diagnostic::do_not_recommend]
impl<R: Termination> MainOutput<()> for R {
    type Value = ();
    type Rest = R;

    fn split(self) -> (Option<()>, R) {
        (Some(()), self)
    }
}

#[diagnostic::do_not_recommend]
impl<T> MainOutput<Setup<()>> for Setup<T> {
    type Value = Self;
    type Rest = ();

    fn split(self) -> (Option<Self>, ()) {
        (Some(self), ())
    }
}

#[diagnostic::do_not_recommend]
impl<T, E> MainOutput<Setup<()>> for Result<Setup<T>, E> {
    type Value = Setup<T>;
    type Rest = Result<(), E>;

    fn split(self) -> (Option<Setup<T>>, Result<(), E>) {
        match self {
            Ok(setup) => (Some(setup), Ok(())),
            Err(error) => (None, Err(error)),
        }
    }
}
