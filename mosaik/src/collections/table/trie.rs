//! A persistent set of shared entries, in the order of their keys' hashes and then of the keys.
//!
//! That order is the same on every member, and part of the snapshot format. A library's hash trie does
//! not keep it, and a B-tree is slower, since it searches each node.

use std::{collections::VecDeque, hint::black_box, sync::Arc};

use crate::collections::types::slot::{Keyed, hash};

/// The bits of the hash that select the child of a branch.
const BITS: u32 = 3;
const CHILDREN: usize = 1 << BITS;
/// A leaf with more entries becomes a branch. Copying a branch copies the leaves in it.
const LEAF_ENTRIES: usize = 16;
/// The most hashes for one call of [`HashTrie::prefetch`].
pub(super) const PREFETCHED: usize = 32;

/// A copy is cheap.
pub(crate) struct HashTrie<E> {
    root: TrieNode<E>,
    len: usize,
}

type Leaf<E> = [(u64, Arc<E>)];
type Branch<E> = Arc<[TrieNode<E>; CHILDREN]>;

enum TrieNode<E> {
    Leaf(Vec<(u64, Arc<E>)>),
    Branch(Branch<E>),
}

/// Returns the child of a branch above which `used` bits of the hash are used.
#[inline]
fn child(hash: u64, used: u32) -> usize {
    (hash << used >> (u64::BITS - BITS)) as usize
}

/// Counts without a branch, which would be mispredicted.
#[inline]
fn count_below<E>(leaf: &Leaf<E>, hash: u64) -> usize {
    leaf.iter().filter(|(other, _)| *other < hash).count()
}

/// Returns the position of a key, or the one at which it belongs.
#[inline]
fn search<E: Keyed>(leaf: &Leaf<E>, hash: u64, key: &[u8]) -> Result<usize, usize> {
    let first = count_below(leaf, hash);
    let colliding = leaf[first..].iter().take_while(|(other, _)| *other == hash).count();
    let found =
        leaf[first..][..colliding].binary_search_by(|(_, entry)| entry.key_bytes().cmp(key));
    found.map(|at| first + at).map_err(|at| first + at)
}

impl<E> HashTrie<E> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> TrieIter<'_, E> {
        TrieIter { front: [].iter(), between: [&self.root].into(), back: [].iter() }
    }

    #[inline]
    fn leaf(&self, hash: u64) -> &Leaf<E> {
        let mut node = &self.root;
        let mut used = 0;
        loop {
            match node {
                TrieNode::Leaf(leaf) => return leaf,
                TrieNode::Branch(children) => node = &children[child(hash, used)],
            }
            used += BITS;
        }
    }
}

impl<E: Keyed> HashTrie<E> {
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Arc<E>> {
        self.get_hashed(hash(key), key)
    }

    fn get_hashed(&self, hash: u64, key: &[u8]) -> Option<&Arc<E>> {
        let leaf = self.leaf(hash);
        search(leaf, hash, key).ok().map(|at| &leaf[at].1)
    }

    /// Loads the entries with these hashes into the processor's cache. These loads overlap, while those
    /// of consecutive insertions wait for each other's atomic operations.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        let mut leaves: [(u64, &Leaf<E>); PREFETCHED] = [(0, &[]); PREFETCHED];
        for (slot, hash) in leaves.iter_mut().zip(hashes) {
            *slot = (hash, self.leaf(hash));
        }

        let found = leaves.map(|(hash, leaf)| {
            leaf.get(count_below(leaf, hash)).filter(|(other, _)| *other == hash)
        });
        let load = |(_, entry): &(u64, Arc<E>)| Arc::strong_count(entry) + entry.key_bytes().len();
        black_box(found.into_iter().flatten().map(load).sum::<usize>());
    }

    /// Returns the entry that it replaces.
    pub(crate) fn insert(&mut self, entry: Arc<E>) -> Option<Arc<E>> {
        let hash = entry.key_hash();
        let mut node = &mut self.root;
        let mut used = 0;

        loop {
            match node {
                TrieNode::Branch(children) => {
                    node = &mut Arc::make_mut(children)[child(hash, used)];
                    used += BITS;
                }
                TrieNode::Leaf(leaf) => {
                    let at = match search(leaf, hash, entry.key_bytes()) {
                        Ok(at) => return Some(std::mem::replace(&mut leaf[at].1, entry)),
                        Err(at) => at,
                    };
                    if leaf.len() < LEAF_ENTRIES || used + BITS > u64::BITS {
                        leaf.insert(at, (hash, entry));
                        self.len += 1;
                        return None;
                    }

                    let mut leaves: [Vec<_>; CHILDREN] = Default::default();
                    for (hash, entry) in leaf.drain(..) {
                        leaves[child(hash, used)].push((hash, entry));
                    }
                    *node = TrieNode::Branch(Arc::new(leaves.map(TrieNode::Leaf)));
                }
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Arc<E>> {
        self.remove_hashed(hash(key), key)
    }

    fn remove_hashed(&mut self, hash: u64, key: &[u8]) -> Option<Arc<E>> {
        // A missing key copies no shared branch.
        self.get_hashed(hash, key)?;
        self.len -= 1;
        self.root.remove(hash, key, 0)
    }
}

impl<E: Keyed> TrieNode<E> {
    /// A branch that is left with half a leaf of entries becomes a leaf.
    fn remove(&mut self, hash: u64, key: &[u8], used: u32) -> Option<Arc<E>> {
        let children = match self {
            Self::Leaf(leaf) => return search(leaf, hash, key).ok().map(|at| leaf.remove(at).1),
            Self::Branch(children) => Arc::make_mut(children),
        };
        let removed = children[child(hash, used)].remove(hash, key, used + BITS);

        let left: Option<usize> =
            children.iter_mut().map(|child| child.as_leaf().map(|leaf| leaf.len())).sum();
        if left.is_some_and(|left| left <= LEAF_ENTRIES / 2) {
            let leaves = children.iter_mut().filter_map(Self::as_leaf);
            *self = Self::Leaf(leaves.flat_map(std::mem::take).collect());
        }
        removed
    }

    fn as_leaf(&mut self) -> Option<&mut Vec<(u64, Arc<E>)>> {
        match self {
            Self::Leaf(leaf) => Some(leaf),
            Self::Branch(_) => None,
        }
    }
}

impl<E> Default for HashTrie<E> {
    fn default() -> Self {
        Self { root: TrieNode::Leaf(Vec::new()), len: 0 }
    }
}

impl<E> Clone for HashTrie<E> {
    fn clone(&self) -> Self {
        Self { root: self.root.clone(), len: self.len }
    }
}

impl<E> Clone for TrieNode<E> {
    fn clone(&self) -> Self {
        match self {
            Self::Leaf(leaf) => Self::Leaf(leaf.clone()),
            Self::Branch(children) => Self::Branch(children.clone()),
        }
    }
}

pub(crate) struct TrieIter<'a, E> {
    front: std::slice::Iter<'a, (u64, Arc<E>)>,
    between: VecDeque<&'a TrieNode<E>>,
    back: std::slice::Iter<'a, (u64, Arc<E>)>,
}

impl<'a, E> Iterator for TrieIter<'a, E> {
    type Item = &'a E;

    fn next(&mut self) -> Option<&'a E> {
        while self.front.len() == 0 {
            match self.between.pop_front() {
                Some(TrieNode::Leaf(leaf)) => self.front = leaf.iter(),
                Some(TrieNode::Branch(children)) => {
                    children.iter().rev().for_each(|child| self.between.push_front(child));
                }
                None => return self.back.next().map(|(_, entry)| &**entry),
            }
        }
        self.front.next().map(|(_, entry)| &**entry)
    }
}

impl<'a, E> DoubleEndedIterator for TrieIter<'a, E> {
    fn next_back(&mut self) -> Option<&'a E> {
        while self.back.len() == 0 {
            match self.between.pop_back() {
                Some(TrieNode::Leaf(leaf)) => self.back = leaf.iter(),
                Some(TrieNode::Branch(children)) => self.between.extend(&**children),
                None => return self.front.next_back().map(|(_, entry)| &**entry),
            }
        }
        self.back.next_back().map(|(_, entry)| &**entry)
    }
}

pub(crate) struct TrieIntoIter<E> {
    leaf: std::vec::IntoIter<(u64, Arc<E>)>,
    /// The nodes after the leaf, last first.
    later: Vec<TrieNode<E>>,
}

impl<E> IntoIterator for HashTrie<E> {
    type Item = Arc<E>;
    type IntoIter = TrieIntoIter<E>;

    fn into_iter(self) -> TrieIntoIter<E> {
        TrieIntoIter { leaf: Vec::new().into_iter(), later: vec![self.root] }
    }
}

impl<E> Iterator for TrieIntoIter<E> {
    type Item = Arc<E>;

    fn next(&mut self) -> Option<Arc<E>> {
        while self.leaf.len() == 0 {
            match self.later.pop()? {
                TrieNode::Leaf(leaf) => self.leaf = leaf.into_iter(),
                TrieNode::Branch(children) => {
                    self.later.extend(Arc::unwrap_or_clone(children).into_iter().rev());
                }
            }
        }
        self.leaf.next().map(|(_, entry)| entry)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// A hash, a key and a value.
    #[derive(Clone, Copy, Debug, PartialEq)]
    struct TestEntry(u64, [u8; 1], usize);

    impl Keyed for TestEntry {
        fn key_hash(&self) -> u64 {
            self.0
        }

        fn key_bytes(&self) -> &[u8] {
            &self.1
        }
    }

    proptest! {
        /// The masks make hashes equal, or equal up to their last bits.
        #[test]
        fn trie_equals_a_sorted_map_and_its_copies_stay(
            mask in prop::sample::select(&[0, 7, 0xe0 << 56, u64::MAX]),
            steps in prop::collection::vec((any::<u8>(), any::<u8>()), 0..900),
        ) {
            let mut trie = HashTrie::default();
            let mut model = BTreeMap::new();
            let mut copies = Vec::new();
            for (number, (key, choice)) in steps.into_iter().enumerate() {
                let key = [key];
                let hash = hash(&key) & mask;
                let found = trie.get_hashed(hash, &key).map(|entry| **entry);
                prop_assert_eq!(found, model.get(&(hash, key)).copied());

                // It grows first, and then shrinks.
                let (ours, expected) = if usize::from(choice) * 2 > number {
                    let entry = TestEntry(hash, key, number);
                    (trie.insert(Arc::new(entry)), model.insert((hash, key), entry))
                } else {
                    (trie.remove_hashed(hash, &key), model.remove(&(hash, key)))
                };
                prop_assert_eq!(ours.map(|entry| *entry), expected);
                if number % 100 == 0 {
                    copies.push((trie.clone(), model.clone()));
                }
            }

            for (trie, model) in copies.into_iter().chain([(trie, model)]) {
                prop_assert_eq!(trie.len(), model.len());
                let (mut ours, mut expected) = (trie.iter(), model.values());
                for number in 0..=model.len() {
                    match number % 3 {
                        0 => prop_assert_eq!(ours.next_back(), expected.next_back()),
                        _ => prop_assert_eq!(ours.next(), expected.next()),
                    }
                }
                prop_assert!(trie.into_iter().map(|entry| *entry).eq(model.into_values()));
            }
        }
    }

    #[test]
    fn emptied_trie_keeps_no_branch() {
        let mut trie = HashTrie::default();
        let keys = (0..=u8::MAX).map(|key| [key]);
        keys.clone().for_each(|key| drop(trie.insert(Arc::new(TestEntry(hash(&key), key, 0)))));
        assert!(trie.root.as_leaf().is_none());
        assert_eq!(keys.filter_map(|key| trie.remove(&key)).count(), 256);
        assert!(trie.root.as_leaf().is_some());
    }
}
