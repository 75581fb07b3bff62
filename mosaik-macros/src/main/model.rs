//! The validated form of a `#[main]` function.

use syn::{Expr, Ident, Lit, LitStr, ext::IdentExt, parse_quote};

use super::parse::{ATTRIBUTE, FORM, Input, ROLES};
use crate::{crate_path::CratePath, entry_fn::EntryFn, errors::Errors, intent::Id, values};

pub(super) struct Model {
    pub(super) krate: CratePath,
    /// The default of `--network`; `None` is the package's name.
    pub(super) network: Option<LitStr>,
    pub(super) worker_threads: Option<Expr>,
    pub(super) current_thread: bool,
    pub(super) tags: Vec<Tag>,
    pub(super) labels: Vec<Label>,
    pub(super) offline: Option<bool>,
    pub(super) open: Option<bool>,
    pub(super) data_dir: Option<Expr>,
    pub(super) log: Option<LitStr>,
    pub(super) roles: Vec<Role>,
    pub(super) default_env: Option<Expr>,
    pub(super) storage_key: Option<Expr>,
    pub(super) function: EntryFn,
    /// True if the function can be called as it is.
    pub(super) sound: bool,
}

pub(super) struct Role {
    pub(super) function: Ident,
    /// The number of nodes, as a `u16`.
    pub(super) wanted: Expr,
}

pub(super) enum Tag {
    Literal(Id),
    Expr(Expr),
}

pub(super) enum Label {
    /// A name and its value.
    Literal(String, String),
    Expr(Expr),
}

pub(super) fn model(input: Input, errors: &mut Errors) -> Model {
    let before = errors.count();
    input.function.check(ATTRIBUTE, FORM, errors);
    for extra in input.function.sig.inputs.iter().skip(2) {
        errors.at(
            extra,
            "expected `async fn main()`, `async fn main(network: Network)` or `async fn \
             main(network: Network, args: Args)`",
        );
    }
    let sound = errors.count() == before;

    let network = input.network.filter(|name| Id::read(name, "name", errors).is_some());
    let current_thread = input.flavor.as_ref().is_some_and(|flavor| {
        let value = flavor.value();
        if value != "current_thread" && value != "multi_thread" {
            errors.at(flavor, "`flavor` is \"multi_thread\" or \"current_thread\"");
        }
        value == "current_thread"
    });
    let worker_threads = match input.worker_threads {
        Some(threads) if current_thread => {
            errors.at(
                threads,
                "a \"current_thread\" runtime has no worker threads; remove one of the two",
            );
            None
        }
        threads => threads,
    };

    let tags = input.tags.into_iter().filter_map(|tag| read_tag(tag, errors)).collect();
    let labels = input.labels.into_iter().filter_map(|label| read_label(label, errors)).collect();
    Model {
        krate: input.krate,
        network,
        worker_threads,
        current_thread,
        tags,
        labels,
        offline: input.offline,
        open: input.open,
        data_dir: input.data_dir,
        log: input.log,
        roles: read_roles(input.roles, &input.function.sig.ident, errors),
        default_env: input.default_env,
        storage_key: input.storage_key,
        function: input.function,
        sound,
    }
}

fn read_roles(
    declared: Vec<(Ident, Option<Expr>)>,
    main: &Ident,
    errors: &mut Errors,
) -> Vec<Role> {
    let mut roles = Vec::<Role>::new();
    for (function, wanted) in declared {
        let wanted = wanted.unwrap_or_else(|| parse_quote!(1));
        let is_number =
            values::literal(&wanted).is_none() || values::integer(&wanted, ROLES, errors).is_some();

        if function == *main {
            errors.at(&function, format!("`{main}` runs on every node, and cannot be a role too"));
        } else if roles.iter().any(|role| role.function.unraw() == function.unraw()) {
            errors.at(&function, format!("the role `{function}` is declared twice"));
        } else if is_number {
            roles.push(Role { function, wanted });
        }
    }
    roles
}

fn read_tag(expr: Expr, errors: &mut Errors) -> Option<Tag> {
    match values::literal(&expr) {
        Some(Lit::Str(text)) => Id::read(text, "tag", errors).map(Tag::Literal),
        Some(other) => {
            errors.at(other, "a tag is a string literal, or an expression such as a const's path");
            None
        }
        None => Some(Tag::Expr(expr)),
    }
}

fn read_label(expr: Expr, errors: &mut Errors) -> Option<Label> {
    let Some(literal) = values::literal(&expr) else { return Some(Label::Expr(expr)) };
    let text = if let Lit::Str(text) = literal { text.value() } else { String::new() };
    match text.split_once('=') {
        Some(("", _)) => errors.at(literal, "a label has a name before its `=`"),
        Some(_) if text.len() > 64 => errors.at(literal, "a label has at most 64 bytes"),
        Some((name, value)) => return Some(Label::Literal(name.to_owned(), value.to_owned())),
        None => errors.at(
            literal,
            "a label is a string literal such as \"zone=eu\", or an expression that is a `Label`, \
             such as `(\"rack\", rack())`",
        ),
    }
    None
}
