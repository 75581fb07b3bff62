//! Classifies the methods of a group as commands, queries or local.

use quote::format_ident;
use syn::{
    Attribute, Expr, FnArg, GenericParam, Generics, Ident, Pat, PatType, Path, Receiver,
    ReceiverKind, ReturnType, Safety, Signature, Token, Type, Visibility, ext::IdentExt,
    parse_quote, spanned::Spanned,
};

use super::{
    attrs::{
        cfgs, lints, named, take_aliases, take_argument_docs, take_argument_serde, take_validators,
    },
    names,
    parse::{Function, ImplBlock, Item},
    routing::{self, Routing},
    timer::{self, TimerDue},
    travel::Travels,
};
use crate::{crate_path::CratePath, errors::Errors, variant::variant};

/// The block, and what is made of its methods.
pub(super) struct Model {
    pub(super) krate: CratePath,
    pub(super) block: ImplBlock,
    /// The name of the state's type.
    pub(super) name: Ident,
    pub(super) methods: Vec<Method>,
    /// The methods with `#[mail]`.
    pub(super) handlers: Vec<Method>,
    /// True if serde's derives can be given the path of serde.
    pub(super) sound: bool,
}

impl Model {
    pub(super) fn generics(&self) -> &Generics {
        &self.block.generics
    }

    pub(super) fn is_sharded(&self) -> bool {
        self.methods.iter().chain(&self.handlers).any(|method| method.routing.is_some())
    }

    pub(super) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Method> {
        self.methods.iter().filter(move |method| method.kind == kind)
    }
}

/// A method that others can call, a timer, a mail handler, or a generated command.
pub(super) struct Method {
    pub(super) kind: Kind,
    pub(super) cfgs: Vec<Attribute>,
    pub(super) docs: Vec<Attribute>,
    pub(super) lints: Vec<Attribute>,
    pub(super) vis: Visibility,
    pub(super) name: Ident,
    pub(super) variant: Ident,
    /// Its earlier names, as attributes of its variants.
    pub(super) aliases: Vec<Attribute>,
    /// The validators that its callers must pass.
    pub(super) validators: Vec<Expr>,
    pub(super) arguments: Vec<Argument>,
    /// True if it takes the context.
    pub(super) context: bool,
    pub(super) output: Type,
    /// Set for a method that only the group calls, with the `self` that its deadline refers to.
    pub(super) timer: Option<(TimerDue, Token![self])>,
    pub(super) routing: Option<Routing>,
}

impl Method {
    /// Returns true if only mosaik calls it.
    pub(super) fn is_hidden(&self) -> bool {
        is_private(&self.vis)
    }

    /// Returns a command whose function `expand/shards.rs` generates.
    fn generated(name: Ident, variant: Ident, arguments: Vec<(Ident, Type)>) -> Self {
        let argument = |(field, ty)| Argument { cfgs: Vec::new(), attrs: Vec::new(), field, ty };
        Self {
            kind: Kind::Command,
            cfgs: Vec::new(),
            docs: Vec::new(),
            lints: Vec::new(),
            vis: Visibility::Inherited,
            name,
            variant,
            aliases: Vec::new(),
            validators: Vec::new(),
            arguments: arguments.into_iter().map(argument).collect(),
            context: true,
            output: parse_quote!(()),
            timer: None,
            routing: None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Command,
    Query,
}

impl Kind {
    fn noun(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Query => "query",
        }
    }
}

pub(super) struct Argument {
    pub(super) cfgs: Vec<Attribute>,
    /// The documentation and the serde attributes of its field.
    pub(super) attrs: Vec<Attribute>,
    pub(super) field: Ident,
    pub(super) ty: Type,
}

/// `None` after an error that leaves nothing to build upon.
pub(super) fn model(krate: CratePath, mut block: ImplBlock, errors: &mut Errors) -> Option<Model> {
    if let Some(of_trait) = &block.of_trait {
        errors.at(
            of_trait,
            "`#[mosaik::group_state]` goes on the type's own `impl` block, not on a trait's",
        );
        return None;
    }
    let Some(name) = block.path().and_then(|path| path.segments.last()) else {
        errors.at(&block.self_ty, "expected the name of the type that is the group's state");
        return None;
    };
    let name = name.ident.clone();

    let sound = !krate.is_dollar_crate();
    if !sound {
        errors.at(
            krate.path(),
            "serde takes no `$crate`: name mosaik by a path that begins with `::`",
        );
    }

    let state = block.self_ty.clone();
    let mut methods = Vec::new();
    for item in &mut block.items {
        if let Item::Function(function) = item {
            let reader = Reader { name: &name, state: &state };
            methods.extend(reader.function(function, errors));
        }
    }
    let is_handler = |method: &Method| method.routing.as_ref().is_some_and(|route| route.is_mail);
    let (handlers, methods): (Vec<_>, _) = methods.into_iter().partition(is_handler);
    let handlers = without_doubles(handlers, errors);
    let mut methods = without_doubles(methods, errors);
    if !handlers.is_empty() {
        methods.extend(mail_commands(&krate, &name));
    }
    Some(Model { krate, block, name, methods, handlers, sound })
}

/// Returns the commands by which shards pass mail on. As variants of the user's commands, their mail is
/// converted between versions like any argument.
fn mail_commands(krate: &CratePath, state: &Ident) -> [Method; 2] {
    let private = krate.private();
    let mail = format_ident!("{state}Mail");
    let batch = vec![
        (format_ident!("sender"), parse_quote!(#private::u32)),
        (format_ident!("items"), parse_quote!(#private::shards::MailItems<#mail>)),
    ];
    let upkeep = vec![(format_ident!("upkeep"), parse_quote!(#private::shards::MailUpkeep))];

    [
        Method::generated(format_ident!("__deliver_mail"), format_ident!("__DeliverMail"), batch),
        Method::generated(format_ident!("__keep_up_mail"), format_ident!("__KeepUpMail"), upkeep),
    ]
}

/// Drops methods whose variant is another's of the kind. Those that are not always there are left
/// to the compiler.
fn without_doubles(methods: Vec<Method>, errors: &mut Errors) -> Vec<Method> {
    let mut kept: Vec<Method> = Vec::with_capacity(methods.len());
    for method in methods {
        let same = kept.iter().find(|earlier| {
            earlier.kind == method.kind
                && earlier.variant == method.variant
                && earlier.name != method.name
                && earlier.cfgs.is_empty()
                && method.cfgs.is_empty()
        });
        let Some(Method { name: earlier, variant, .. }) = same else {
            kept.push(method);
            continue;
        };

        let name = &method.name;
        errors.at(
            name,
            format!("`{earlier}` and `{name}` would both be the variant `{variant}`: rename one"),
        );
    }
    kept
}

struct Reader<'a> {
    name: &'a Ident,
    state: &'a Type,
}

impl Reader<'_> {
    /// Reads one function, and takes off it what the compiler would refuse.
    fn function(&self, function: &mut Function, errors: &mut Errors) -> Option<Method> {
        let mut attrs = take_argument_docs(&mut function.sig);
        self.check_name(&function.sig, errors);

        let before = errors.count();
        let validators = take_validators(&mut function.attrs, errors);
        if let Some(first) = validators.first()
            && (is_private(&function.vis) || !function.sig.receiver().is_some_and(is_mutable))
        {
            errors.at(
                first,
                "only a command, a public method with `&mut self`, can require a ticket",
            );
        }

        let timer = timer::take(&mut function.attrs, errors);
        if timer.is_some() {
            check_timer(function, errors);
        }
        let routing = routing::take(&mut function.attrs, errors);
        let is_handler = routing.as_ref().is_some_and(|routing| routing.is_mail);
        check_routing(function, routing.as_ref(), errors);
        if errors.count() > before || timer.is_none() && !is_handler && is_private(&function.vis) {
            return None;
        }

        let aliases = take_aliases(&mut function.attrs, errors);
        let serde = take_argument_serde(&mut function.sig, errors);
        for (attrs, serde) in attrs.iter_mut().zip(serde) {
            attrs.extend(serde);
        }

        let receiver = function.sig.receiver()?;
        let kind = kind(receiver, errors)?;
        let timer = timer.zip(Some(receiver.self_token));
        check_signature(&function.sig, kind, errors);

        let (arguments, context) = self.arguments(&function.sig, attrs, kind, errors);
        let output = match &function.sig.output {
            ReturnType::Default => parse_quote!(()),
            ReturnType::Type(_, ty) => {
                let what = format!("the result of a {}", kind.noun());
                Travels { what: &what, state: self.state }.outside(ty, errors)
            }
        };
        if let Some(Routing { key, .. }) = &routing
            && arguments.iter().all(|argument| argument.field != *key)
        {
            errors.at(key, format!("`{}` has no parameter `{key}`", function.sig.ident));
        }
        if errors.count() > before {
            return None;
        }

        let variant = variant(&function.sig.ident, "Method");
        let method = Method {
            kind,
            cfgs: cfgs(&function.attrs),
            docs: named(&function.attrs, &["doc"]),
            lints: lints(&function.attrs),
            vis: function.vis.clone(),
            name: function.sig.ident.clone(),
            variant: if timer.is_some() { format_ident!("__Timer{variant}") } else { variant },
            aliases,
            validators,
            arguments,
            context,
            output,
            timer,
            routing,
        };

        if is_handler {
            function.sig.ident = routing::hidden_name(&function.sig.ident);
        }
        if kind == Kind::Query {
            // The attribute forces them to be public; whether results are used is the caller's.
            function.attrs.push(parse_quote!(#[allow(clippy::must_use_candidate)]));
        }
        Some(method)
    }

    fn check_name(&self, sig: &Signature, errors: &mut Errors) {
        let ident = &sig.ident;
        let name = ident.unraw().to_string();
        if names::OF_STATE.contains(&name.as_str()) {
            let state = self.name;
            errors.at(ident, format!("`{state}::{name}` joins the group: rename this method"));
        }
    }

    fn arguments(
        &self,
        sig: &Signature,
        mut of_fields: Vec<Vec<Attribute>>,
        kind: Kind,
        errors: &mut Errors,
    ) -> (Vec<Argument>, bool) {
        let what = format!("an argument of a {}", kind.noun());
        let travels = Travels { what: &what, state: self.state };

        let mut arguments: Vec<Argument> = Vec::new();
        let mut context = false;
        for (at, input) in sig.inputs.iter().enumerate() {
            let FnArg::Typed(PatType { attrs, pat, ty, .. }) = input else { continue };
            if is_context(ty) {
                check_context(ty, at + 1 == sig.inputs.len(), kind, errors);
                context = true;
                continue;
            }

            let field = field(pat, at, |name| {
                let taken = arguments.iter().any(|argument| argument.field == *name);
                taken || names_of(sig).any(|known| known == name)
            });
            arguments.push(Argument {
                cfgs: cfgs(attrs),
                attrs: std::mem::take(&mut of_fields[at]),
                field,
                ty: travels.outside(ty, errors),
            });
        }
        (arguments, context)
    }
}

fn check_routing(function: &Function, routing: Option<&Routing>, errors: &mut Errors) {
    let receiver = function.sig.receiver();
    match routing {
        Some(Routing { is_mail: true, .. }) => {
            let is_mutable = receiver.is_some_and(is_mutable);
            routing::check_handler(function, is_private(&function.vis), is_mutable, errors);
        }
        Some(Routing { key, .. }) if is_private(&function.vis) || receiver.is_none() => {
            errors.at(key, "only a command or a query, a public method with `self`, has a key");
        }
        _ => {}
    }
}

fn check_timer(Function { vis, sig, .. }: &Function, errors: &mut Errors) {
    if !is_private(vis) {
        errors.at(vis, "only the group calls a timer: remove `pub`");
    }

    let is_argument =
        |input: &FnArg| matches!(input, FnArg::Typed(typed) if !is_context(&typed.ty));
    if !sig.receiver().is_some_and(is_mutable) || sig.inputs.iter().any(is_argument) {
        errors.at(&sig.ident, "a timer takes `&mut self`, and at most an `&ApplyContext` besides");
    }
    if let ReturnType::Type(_, ty) = &sig.output {
        errors.at(ty, "a timer has no caller to return a value to: remove its return type");
    }
}

fn is_mutable(receiver: &Receiver) -> bool {
    borrows_mutably(receiver) == Some(true)
}

/// Returns `None` if the receiver is no reference.
fn borrows_mutably(receiver: &Receiver) -> Option<bool> {
    match &receiver.kind {
        ReceiverKind::Reference(_, _, mutability) => Some(mutability.is_some()),
        ReceiverKind::Typed(_, ty) if let Type::Reference(reference) = &**ty => {
            Some(reference.mutability.is_some())
        }
        _ => None,
    }
}

fn is_private(vis: &Visibility) -> bool {
    match vis {
        Visibility::Inherited => true,
        Visibility::Restricted(restricted) => restricted.path.is_ident("self"),
        Visibility::Public(_) => false,
    }
}

fn kind(receiver: &Receiver, errors: &mut Errors) -> Option<Kind> {
    match borrows_mutably(receiver) {
        Some(true) => Some(Kind::Command),
        Some(false) => Some(Kind::Query),
        None => {
            errors.at(
                receiver,
                "a public method takes `&mut self`, which makes it a command, or `&self`, which \
                 makes it a query; a private one stays local",
            );
            None
        }
    }
}

fn check_signature(sig: &Signature, kind: Kind, errors: &mut Errors) {
    let noun = kind.noun();
    let name = sig.ident.unraw().to_string();
    if names::OF_GROUP.contains(&name.as_str()) {
        errors.at(
            &sig.ident,
            format!(
                "`{name}` is a method of `Group`, which this {noun} would hide on the handle: \
                 rename it, or make it private to keep it local"
            ),
        );
    }

    if let Some(word) = &sig.asyncness {
        errors.at(
            word,
            format!("a {noun} runs inside of the replicated state and cannot wait: remove `async`"),
        );
    }
    if let Safety::Unsafe(word) = &sig.safety {
        errors.at(
            word,
            format!("a {noun} is called by the group itself and cannot be `unsafe`: remove it"),
        );
    }
    for parameter in &sig.generics.params {
        if !matches!(parameter, GenericParam::Lifetime(_)) {
            errors.at(
                parameter,
                format!(
                    "a {noun} travels to other nodes as plain data and cannot be generic: write \
                     one method for each type"
                ),
            );
        }
    }
}

/// `&ApplyContext`, by the last part of its path.
fn is_context(ty: &Type) -> bool {
    let Type::Reference(reference) = ty else { return false };
    let last = |path: &Path| path.segments.last().is_some_and(|last| last.ident == "ApplyContext");
    matches!(&*reference.elem, Type::Path(path) if last(&path.path))
}

fn check_context(ty: &Type, is_last: bool, kind: Kind, errors: &mut Errors) {
    if kind == Kind::Query {
        errors
            .at(ty, "a query is answered outside of the log and has no `ApplyContext`: remove it");
    } else if !is_last {
        errors.at(ty, "the `&ApplyContext` is the last parameter: move it to the end");
    }
}

/// The name of the field that holds an argument: its own, or a number for what has none.
fn field(pat: &Pat, at: usize, is_taken: impl Fn(&Ident) -> bool) -> Ident {
    if let Pat::Ident(pat) = pat {
        return pat.ident.clone();
    }
    let mut name = format!("arg{at}");
    loop {
        let ident = Ident::new(&name, pat.span());
        if !is_taken(&ident) {
            return ident;
        }
        name.push('_');
    }
}

fn names_of(sig: &Signature) -> impl Iterator<Item = &Ident> {
    sig.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(PatType { pat, .. }) => match &**pat {
            Pat::Ident(pat) => Some(&pat.ident),
            _ => None,
        },
        FnArg::Receiver(_) => None,
    })
}
