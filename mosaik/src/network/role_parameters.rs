//! The parameters of a role's function beside those of `main`.

/// The flags of one [role](crate::guide::roles): a `clap::Args`, as a parameter of the role's function.
///
/// ```no_run
/// use mosaik::{Network, clap, network::RoleArgs};
///
/// #[derive(clap::Args)]
/// struct Listen {
///     #[arg(long)]
///     port: u16,
/// }
///
/// #[mosaik::main("shop", roles(api))]
/// async fn main(_: Network) {}
///
/// async fn api(_: Network, RoleArgs(listen): RoleArgs<Listen>) {
///     println!("the port is {}", listen.port);
/// }
/// ```
///
/// Every node accepts the flags of all roles, so that they can share a command line. A flag is required only
/// where its role runs. Roles that name the same flag share its value, and have their own defaults. A
/// program does not start if a role has a positional argument, or a flag that the arguments of `main` have.
#[derive(Clone, Copy, Debug)]
pub struct RoleArgs<T>(pub T);

/// A value that `main` returns for the node's [roles](crate::guide::roles). Each role with such a parameter
/// gets a clone. The value lives until all roles have ended, so it can keep handles open.
///
/// ```no_run
/// use mosaik::{Network, collections::Map, network::Setup};
///
/// type Stock = Map<String, u64>;
///
/// #[mosaik::main("shop", roles(auditor))]
/// async fn main(network: Network) -> anyhow::Result<Setup<Stock>> {
///     let stock = Stock::new(&network, "stock");
///     stock.when().online().or_ended().await?;
///     Ok(Setup(stock))
/// }
///
/// async fn auditor(_: Network, Setup(stock): Setup<Stock>) {
///     println!("{} articles", stock.len());
/// }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Setup<T>(pub T);
