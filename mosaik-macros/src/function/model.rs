//! The validated form of a function, as its callers see it.

use syn::{
    AngleBracketedGenericArguments, Expr, FnArg, GenericArgument, PathArguments, ReturnType, Type,
    TypeParamBound, parse_quote,
};

use super::parse::{ATTRIBUTE, FORM, Input, Requirements};
use crate::{crate_path::CratePath, entry_fn::EntryFn, errors::Errors, intent::Intent};

pub(super) struct Model {
    pub(super) krate: CratePath,
    pub(super) intent: Intent,
    /// Takes the place of the intent.
    pub(super) id: Option<Expr>,
    /// The name of the one side that is declared.
    pub(super) only: Option<&'static str>,
    pub(super) online_when: Option<Expr>,
    pub(super) timeout: Option<Expr>,
    pub(super) concurrency: Option<Expr>,
    pub(super) idempotent: bool,
    pub(super) of_callers: Requirements,
    pub(super) of_handlers: Requirements,
    pub(super) zone: Option<Expr>,
    pub(super) prefer: Vec<Expr>,
    pub(super) errors_as_text: bool,
    /// The types of what callers give.
    pub(super) arguments: Vec<Type>,
    /// True if the last parameter is the call's context.
    pub(super) has_context: bool,
    pub(super) returns: Returns,
    /// True if the function is defined here, and not only declared.
    pub(super) has_body: bool,
    pub(super) function: EntryFn,
    /// True if it can be called as it is.
    pub(super) sound: bool,
}

/// The kind of a function's return type.
pub(super) enum Returns {
    /// One value.
    Value(Type),
    /// A `Result`, perhaps an alias: its parts are found by the compiler.
    Result(Type),
    /// `impl Stream<Item = item>`, perhaps in a `Result` with this error.
    Stream { item: Box<Type>, error: Option<Box<Type>>, is_result: bool },
}

pub(super) fn model(input: Input, errors: &mut Errors) -> Model {
    let before = errors.count();
    let function = input.function;
    function.check_callable(ATTRIBUTE, FORM, errors);
    for lifetime in function.sig.generics.lifetimes() {
        errors.at(lifetime, "what is sent to another node cannot borrow: take it by value");
    }

    let name = &function.sig.ident;
    let intent = Intent::of(input.intent.as_ref(), "intent", name, errors);

    let mut arguments: Vec<Type> = function.parameters().into_iter().cloned().collect();
    let has_context = arguments.last().is_some_and(|ty| is_called(ty, "CallContext"));
    if has_context {
        arguments.pop();
    }
    for ty in &arguments {
        refuse_what_is_no_data(ty, "a parameter", errors);
    }

    let output = match function.output() {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, ty) => (**ty).clone(),
    };
    let returns = returns(output, input.errors_as_text, errors);

    for input in &function.sig.inputs {
        if let FnArg::Typed(typed) = input
            && is_called(&typed.ty, "CallContext")
            && Some(&*typed.ty) != function.parameters().last().copied()
        {
            errors.at(input, "the `CallContext` is the last parameter");
        }
    }

    if input.errors_as_text
        && matches!(returns, Returns::Value(_) | Returns::Stream { is_result: false, .. })
    {
        errors.at(&function.sig.output, "`errors` is for functions that return a `Result`");
    }

    let has_body = !function.body.to_string().starts_with(';');
    Model {
        krate: input.krate,
        intent,
        id: input.id,
        only: input.only,
        online_when: input.online_when,
        timeout: input.timeout,
        concurrency: input.concurrency,
        idempotent: input.idempotent,
        of_callers: input.of_callers,
        of_handlers: input.of_handlers,
        zone: input.zone,
        prefer: input.prefer,
        errors_as_text: input.errors_as_text,
        arguments,
        has_context,
        returns,
        has_body,
        sound: errors.count() == before,
        function,
    }
}

/// Returns true if the last segment of a type's path is this name.
fn is_called(ty: &Type, name: &str) -> bool {
    let Type::Path(path) = ty else { return false };
    path.path.segments.last().is_some_and(|last| last.ident == name)
}

fn returns(output: Type, errors_as_text: bool, errors: &mut Errors) -> Returns {
    if let Some(item) = item_of_stream(&output) {
        refuse_what_is_no_data(&item, "what a function yields", errors);
        return Returns::Stream { item: Box::new(item), error: None, is_result: false };
    }
    if !is_called(&output, "Result") {
        refuse_what_is_no_data(&output, "what a function returns", errors);
        return Returns::Value(output);
    }

    let arguments = arguments_of(&output);
    let Some(item) = arguments.first().and_then(|first| item_of_stream(first)) else {
        return Returns::Result(output);
    };

    let error = arguments.get(1).map(|error| Box::new((*error).clone()));
    if error.is_none() && !errors_as_text {
        errors.at(
            &output,
            "name the error of a function that yields: `Result<impl Stream<Item = String>, TailError>`",
        );
    }
    Returns::Stream { item: Box::new(item), error, is_result: true }
}

/// The types in the brackets behind a path.
fn arguments_of(ty: &Type) -> Vec<&Type> {
    let Type::Path(path) = ty else { return Vec::new() };
    match path.path.segments.last().map(|segment| &segment.arguments) {
        Some(PathArguments::AngleBracketed(arguments)) => {
            let types = arguments.args.iter().filter_map(|argument| match argument {
                GenericArgument::Type(ty) => Some(ty),
                _ => None,
            });
            types.collect()
        }
        _ => Vec::new(),
    }
}

/// The `T` of `impl Stream<Item = T>`.
fn item_of_stream(ty: &Type) -> Option<Type> {
    let Type::ImplTrait(opaque) = ty else { return None };
    opaque.bounds.iter().find_map(|bound| {
        let TypeParamBound::Trait(bound) = bound else { return None };
        let last = bound.path.segments.last().filter(|last| last.ident == "Stream")?;
        let PathArguments::AngleBracketed(AngleBracketedGenericArguments { args, .. }) =
            &last.arguments
        else {
            return None;
        };
        args.iter().find_map(|argument| match argument {
            GenericArgument::AssocType(assoc) if assoc.ident == "Item" => Some(assoc.ty.clone()),
            _ => None,
        })
    })
}

fn refuse_what_is_no_data(ty: &Type, what: &str, errors: &mut Errors) {
    let why = match ty {
        Type::Reference(_) => "is sent to another node, and cannot be borrowed: take it by value",
        Type::ImplTrait(_) => {
            "is data of one type, which `impl Trait` does not name; only `impl Stream<Item = T>` is streamed"
        }
        _ => return,
    };
    errors.at(ty, format!("{what} {why}"));
}
