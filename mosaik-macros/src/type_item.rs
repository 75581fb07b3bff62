//! Structs and enums as attributes see them.

use proc_macro2::{Span, TokenStream};
use syn::{
    Attribute, DeriveInput, Expr, Path, QSelf, Token, Type, Visibility,
    parse::{ParseStream, Parser},
    visit_mut::{VisitMut, visit_expr_mut, visit_type_mut},
};

use crate::errors::Errors;

/// A struct or an enum, with the tokens it was written as.
pub(crate) struct TypeItem {
    /// The user's own tokens, passed through to the compiler.
    pub(crate) tokens: TokenStream,
    pub(crate) input: DeriveInput,
}

impl TypeItem {
    /// `None` after an error: the item then passes through as it is.
    pub(crate) fn read(tokens: TokenStream, attribute: &str, errors: &mut Errors) -> Option<Self> {
        if let Ok(Some(keyword)) = other_keyword.parse2(tokens.clone()) {
            errors.at(keyword, format!("`#[{attribute}]` goes on a struct or an enum"));
            return None;
        }

        match syn::parse2::<DeriveInput>(tokens.clone()) {
            Ok(mut input) => {
                Ungroup.visit_derive_input_mut(&mut input);
                Some(Self { tokens, input })
            }
            Err(error) => {
                errors.push(error);
                None
            }
        }
    }
}

/// Returns the token in the position of `struct` or `enum`, if it is something else.
fn other_keyword(input: ParseStream) -> syn::Result<Option<proc_macro2::TokenTree>> {
    input.call(Attribute::parse_outer)?;
    input.parse::<Visibility>()?;

    let is_type = input.peek(Token![struct]) || input.peek(Token![enum]);
    let word = input.parse::<proc_macro2::TokenTree>()?;
    input.parse::<TokenStream>()?;
    Ok((!is_type).then_some(word))
}

/// `$t:ty` of a `macro_rules!` macro arrives inside an invisible group, which hides what it is.
pub(crate) struct Ungroup;

impl VisitMut for Ungroup {
    fn visit_type_mut(&mut self, ty: &mut Type) {
        while let Type::Group(group) = ty {
            *ty = (*group.elem).clone();
        }
        visit_type_mut(self, ty);
    }
}

/// Replaces `Self`, which means another type inside of the generated ones.
pub(crate) struct NameSelf<'a>(pub(crate) &'a Type);

impl NameSelf<'_> {
    /// Makes `<Ledger>::Part` of `Self::Part`.
    fn qualify(&self, qself: &mut Option<QSelf>, path: &mut Path) {
        let of_self = path.segments.first().is_some_and(|first| first.ident == "Self");
        if qself.is_some() || path.segments.len() < 2 || !of_self {
            return;
        }

        let span = Span::call_site();
        *qself = Some(QSelf {
            lt_token: Token![<](span),
            ty: Box::new(self.0.clone()),
            position: 0,
            as_token: None,
            gt_token: Token![>](span),
        });
        path.leading_colon = Some(Token![::](span));
        path.segments = path.segments.iter().skip(1).cloned().collect();
    }
}

impl VisitMut for NameSelf<'_> {
    fn visit_type_mut(&mut self, ty: &mut Type) {
        if let Type::Path(path) = ty {
            if path.qself.is_none() && path.path.is_ident("Self") {
                *ty = self.0.clone();
                return;
            }
            self.qualify(&mut path.qself, &mut path.path);
        }
        visit_type_mut(self, ty);
    }

    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        if let Expr::Path(path) = expr {
            self.qualify(&mut path.qself, &mut path.path);
        }
        visit_expr_mut(self, expr);
    }
}
