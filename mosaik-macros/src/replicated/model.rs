//! The validated form of a replicated struct: checks and naming.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{
    Attribute, Data, Fields, Ident, ItemStruct, Meta, Path, Token, Type, Visibility, ext::IdentExt,
    punctuated::Punctuated,
};

use super::parse::{Input, Settings};
use crate::{
    crate_path::CratePath, errors::Errors, group_state::definition::outbox::limits, intent::Intent,
    type_checks::TypeChecks, variant::variant,
};

/// The names of the generated types' own methods.
const TAKEN: &[&str] = &[
    "transaction",
    "execute",
    "execute_many",
    "require",
    "read",
    "when",
    "version",
    "group_id",
    "clone",
    "fmt",
];
/// Written without a path, these are the collections, whatever is imported.
const COLLECTIONS: &[&str] = &["Map", "Vec", "Set", "Cell", "Once", "PriorityQueue"];

/// The code to generate in place of the struct.
pub(super) struct Model {
    pub(super) krate: CratePath,
    pub(super) intent: Intent,
    pub(super) settings: Settings,
    pub(super) name: Ident,
    pub(super) vis: Visibility,
    /// Of the struct: docs, derives, lints.
    pub(super) attributes: Vec<Attribute>,
    /// Derives that are added.
    pub(super) derives: Vec<Ident>,
    pub(super) fields: Vec<Field>,
    pub(super) checks: TypeChecks,
    pub(super) writer: Ident,
    pub(super) reader: Ident,
    pub(super) tx: Ident,
    pub(super) command: Ident,
    /// False after a structural error, when the expansion would only add noise.
    pub(super) sound: bool,
    /// The struct as it was written, for when it does not.
    pub(super) written: TokenStream,
}

pub(super) struct Field {
    pub(super) name: Ident,
    /// Of the type of commands.
    pub(super) variant: Ident,
    pub(super) vis: Visibility,
    pub(super) docs: Vec<Attribute>,
    pub(super) ty: TokenStream,
    /// The limits of `#[topic]`, if it has that.
    pub(super) keep: Option<Vec<TokenStream>>,
}

pub(super) fn model(input: Input, errors: &mut Errors) -> Model {
    let before = errors.count();
    let Input { krate, intent, settings, item } = input;
    let name = item.input.ident.clone();
    if !item.input.generics.params.is_empty() {
        errors.at(&item.input.generics, "a replicated struct cannot be generic yet");
    }

    let mut checks = TypeChecks::new(&name, &krate);
    let fields = fields(&item.input.data, &name, &krate, &mut checks, errors);

    let bare = name.unraw();
    let attributes = item.input.attrs;
    let derives = ["Clone", "Default"].into_iter().filter(|name| !is_derived(&attributes, name));
    Model {
        derives: derives.map(|name| format_ident!("{name}")).collect(),
        intent: Intent::of(intent.as_ref(), "intent", &name, errors),
        vis: item.input.vis,
        writer: format_ident!("{bare}Writer", span = name.span()),
        reader: format_ident!("{bare}Reader", span = name.span()),
        tx: format_ident!("{bare}Tx", span = name.span()),
        command: format_ident!("{bare}Command", span = name.span()),
        sound: errors.count() == before,
        written: without_topic(item.tokens),
        krate,
        settings,
        name,
        attributes,
        fields,
        checks,
    }
}

/// The compiler would not know the attribute.
fn without_topic(item: TokenStream) -> TokenStream {
    let Ok(mut parsed) = syn::parse2::<ItemStruct>(item.clone()) else { return item };
    for field in &mut parsed.fields {
        field.attrs.retain(|attr| !attr.path().is_ident("topic"));
    }
    quote!(#parsed)
}

fn fields(
    data: &Data,
    name: &Ident,
    krate: &CratePath,
    checks: &mut TypeChecks,
    errors: &mut Errors,
) -> Vec<Field> {
    let fields = match data {
        Data::Struct(data) => &data.fields,
        Data::Enum(_) | Data::Union(_) => {
            errors.at(name, "`#[mosaik::replicated]` goes on a struct: its fields are replicated");
            return Vec::new();
        }
    };
    let Fields::Named(named) = fields else {
        errors.at(
            name,
            "the fields of a replicated struct need names, which become those of its accessors",
        );
        return Vec::new();
    };

    if named.named.is_empty() {
        errors.at(name, "a replicated struct needs a field: there is nothing to replicate");
    }
    named.named.iter().filter_map(|field| read(field, krate, checks, errors)).collect()
}

fn read(
    field: &syn::Field,
    krate: &CratePath,
    checks: &mut TypeChecks,
    errors: &mut Errors,
) -> Option<Field> {
    let name = field.ident.clone()?;
    let text = name.unraw().to_string();
    if TAKEN.contains(&text.as_str()) {
        errors.at(
            &name,
            format!(
                "`{text}` is a method of what `#[mosaik::replicated]` generates: choose \
                     another name"
            ),
        );
    }

    let mut docs = Vec::new();
    let mut keep = None::<Vec<_>>;
    for attribute in &field.attrs {
        if attribute.path().is_ident("doc") {
            docs.push(attribute.clone());
        } else if attribute.path().is_ident("cfg") || attribute.path().is_ident("cfg_attr") {
            errors.at(
                attribute,
                "a field of a replicated struct cannot depend on `cfg`: all members must have the \
                 same fields",
            );
        } else if attribute.path().is_ident("topic") {
            keep.get_or_insert_default().extend(limits(attribute, "topic", errors));
        } else if attribute.path().is_ident("serde") {
            errors.at(
                attribute,
                "fields of a replicated struct are not serialized by serde's attributes: put them \
                 on the types inside",
            );
        }
    }

    Some(Field {
        variant: variant(&name, "Field"),
        name,
        vis: field.vis.clone(),
        docs,
        keep,
        ty: collection(&field.ty, krate, checks),
    })
}

/// A bare name of a collection is that collection; every other type is as it was written.
fn collection(ty: &Type, krate: &CratePath, checks: &mut TypeChecks) -> TokenStream {
    if let Type::Path(path) = ty
        && path.qself.is_none()
        && let Some(segment) = only_segment(&path.path)
        && COLLECTIONS.contains(&segment.ident.to_string().as_str())
    {
        let private = krate.private();
        let mut segment = segment.clone();

        // The name of a constant behind them parses as a type too.
        let elements = match &*segment.ident.to_string() {
            "PriorityQueue" => 3,
            "Map" => 2,
            _ => 1,
        };
        if let syn::PathArguments::AngleBracketed(list) = &mut segment.arguments {
            for element in list.args.iter_mut().take(elements) {
                *element =
                    syn::GenericArgument::Type(Type::Verbatim(checks.checked("element", element)));
            }
        }

        return quote!(#private::collections::#segment);
    }
    checks.checked("field", ty)
}

fn only_segment(path: &Path) -> Option<&syn::PathSegment> {
    let only = path.segments.len() == 1 && path.leading_colon.is_none();
    if only { path.segments.first() } else { None }
}

fn is_derived(attributes: &[Attribute], name: &str) -> bool {
    let derives = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    derives
        .filter_map(|attribute| match &attribute.meta {
            Meta::List(list) => {
                list.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated).ok()
            }
            _ => None,
        })
        .flatten()
        .any(|path| path.segments.last().is_some_and(|last| last.ident == name))
}
