//! The library's modules keep the order of the tables in CONTRIBUTING.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use super::{read, root};

/// The modules that use one above or beside them. This list may only shrink.
const EXCEPTIONS: &[&str] = &[
    // A peer's format may name any kind.
    "collections::store::format -> kinds",
    // Definitions are opened on a `&Network`.
    "groups::handles::link -> network",
    // An earlier format comes with the machine that applies it.
    "groups::replica::format::earlier -> machine",
    // Only the field knows the type of its items.
    "groups::replica::machine::outbox -> services",
    // It serves `/readyz`.
    "telemetry::prometheus -> lifecycle",
];

/// A path from the crate's root.
type ItemPath = Vec<String>;

#[derive(Default)]
struct ModuleGraph {
    modules: BTreeSet<ItemPath>,
    /// The target of each name that a `use` brings into a module.
    imports: BTreeMap<ItemPath, ItemPath>,
    /// Each module with a path that it names.
    uses: Vec<(ItemPath, ItemPath)>,
}

impl ModuleGraph {
    fn add_file(&mut self, module: &[String]) {
        let base = root().join("mosaik/src").join(module.join("/"));
        let files = [base.join("lib.rs"), base.join("mod.rs"), base.with_extension("rs")];
        let file: &Path = files.iter().find(|it| it.exists()).unwrap();
        let source = read(file);
        let may_name_releases = module.iter().any(|name| name == "compat");
        assert!(may_name_releases || !source.contains(" 0.1."), "{file:?} names a release");

        self.add_tokens(module, source.parse().unwrap());
    }

    fn add_tokens(&mut self, module: &[String], tokens: TokenStream) {
        let tokens = Vec::from_iter(tokens);
        let mut rest = &tokens[..];
        let mut is_for_tests = false;
        while let Some(token) = rest.split_off_first() {
            match (token, rest) {
                (TokenTree::Ident(word), [TokenTree::Ident(name), body, ..]) if word == "mod" => {
                    rest = &rest[2..];
                    if std::mem::take(&mut is_for_tests) || name == "fuzzing" {
                        continue;
                    }
                    let child = [module, &[name.to_string()]].concat();
                    if matches!(body, TokenTree::Group(body) if is_listing(body.stream())) {
                        continue;
                    }
                    self.modules.insert(child.clone());
                    match body {
                        TokenTree::Group(body) => self.add_tokens(&child, body.stream()),
                        _ => self.add_file(&child),
                    }
                }
                (TokenTree::Ident(word), _) if word == "use" => {
                    self.add_paths(module, module.to_vec(), &mut rest, true)
                }
                (TokenTree::Ident(word), _) if word == "crate" || word == "super" => {
                    rest = &tokens[tokens.len() - rest.len() - 1..];
                    self.add_paths(module, module.to_vec(), &mut rest, false);
                }
                (TokenTree::Group(group), _) => {
                    let text = || group.stream().to_string().replace(' ', "");
                    match group.delimiter() {
                        Delimiter::Bracket => {
                            is_for_tests |= matches!(
                                &*text(),
                                "cfg(test)" | r#"cfg(any(test,feature="fuzzing"))"#
                            )
                        }
                        Delimiter::Brace => is_for_tests = false,
                        _ => {}
                    }
                    self.add_tokens(module, group.stream());
                }
                (TokenTree::Punct(mark), _) if mark.as_char() == ';' => is_for_tests = false,
                _ => {}
            }
        }
    }

    /// Reads a path or a tree of them. One of another crate ends up inside `module`, and so does no harm.
    fn add_paths(
        &mut self,
        module: &[String],
        mut path: ItemPath,
        rest: &mut &[TokenTree],
        is_import: bool,
    ) {
        loop {
            match rest.split_off_first() {
                Some(TokenTree::Ident(name)) => match &*name.to_string() {
                    "crate" => path.clear(),
                    "super" => drop(path.pop()),
                    "self" => {}
                    name => path.push(name.into()),
                },
                Some(TokenTree::Group(branches)) => {
                    let branches = Vec::from_iter(branches.stream());
                    for mut branch in
                        branches.split(|it| it.to_string() == ",").filter(|it| !it.is_empty())
                    {
                        self.add_paths(module, path.clone(), &mut branch, is_import);
                    }
                    return;
                }
                _ => break,
            }
            match rest {
                [TokenTree::Punct(colon), _, ..] if colon.as_char() == ':' => *rest = &rest[2..],
                _ => break,
            }
        }
        let name = match rest {
            [TokenTree::Ident(word), alias, ..] if word == "as" => Some(alias.to_string()),
            _ => path.last().cloned(),
        };
        if let Some(name) = name.filter(|_| is_import) {
            self.imports.insert([module, &[name]].concat(), path.clone());
        }
        self.uses.push((module.to_vec(), path));
    }

    /// Follows re-exports to the module that defines an item.
    fn resolve(&self, path: &[String]) -> ItemPath {
        let Some(end) = (1..=path.len()).find(|end| !self.modules.contains(&path[..*end])) else {
            return path.to_vec();
        };
        match self.imports.get(&path[..end]).filter(|target| !target.starts_with(&path[..end])) {
            Some(target) => self.resolve(&[target, &path[end..]].concat()),
            None => path[..end - 1].to_vec(),
        }
    }
}

/// Returns true for the body of a module that only shows some of its parent's names in the documentation.
fn is_listing(body: TokenStream) -> bool {
    let text = body.to_string().replace(' ', "");
    text.starts_with("pubusesuper::") && text.matches(';').count() == 1
}

/// Returns the line of each module in the tables.
fn rows() -> BTreeMap<ItemPath, usize> {
    let mut rows = BTreeMap::new();
    let mut parent: Option<ItemPath> = None;
    for (number, line) in read(&root().join("CONTRIBUTING.md")).lines().enumerate() {
        let cell = line.split('|').nth(1).unwrap_or_default().trim();
        if let Some(folder) = cell.strip_prefix("in `mosaik/src/") {
            parent =
                Some(folder.trim_end_matches('`').split_terminator('/').map(Into::into).collect());
        } else if cell.is_empty() {
            parent = None;
        } else if let Some(parent) = &parent {
            let names = cell.split('`').skip(1).step_by(2);
            rows.extend(names.map(|name| ([parent, &[name.into()][..]].concat(), number)));
        }
    }
    rows
}

#[test]
fn modules_use_only_those_below_them() {
    let mut graph = ModuleGraph::default();
    graph.add_file(&[]);
    let rows = rows();
    let parents = BTreeSet::from_iter(rows.keys().map(|it| &it[..it.len() - 1]));
    let ordered = graph.modules.iter().filter(|it| parents.contains(&it[..it.len() - 1]));
    assert_eq!(Vec::from_iter(ordered), Vec::from_iter(rows.keys()), "each module has a row");

    let upward = graph.uses.iter().filter_map(|(user, path)| {
        let used = graph.resolve(path);
        let fork = user.iter().zip(&used).position(|(a, b)| a != b)?;
        (rows.get(&used[..=fork])? <= rows.get(&user[..=fork])?)
            .then(|| format!("{} -> {}", user.join("::"), used[fork]))
    });
    assert_eq!(BTreeSet::from_iter(upward), EXCEPTIONS.iter().map(ToString::to_string).collect());
}
