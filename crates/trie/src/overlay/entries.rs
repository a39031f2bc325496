use super::leaf::Leaf;
use super::node::Node;

/// The leaf of each entry and its position there, in the order of the keys.
#[derive(Clone, Debug)]
pub(crate) struct Entries<'a> {
    /// Nodes to visit, the next one last.
    nodes: Vec<&'a Node>,
    leaf: Option<(&'a Leaf, usize)>,
}

impl<'a> Entries<'a> {
    pub(crate) fn of(root: &'a Node) -> Self {
        Self { nodes: Vec::from([root]), leaf: None }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = (&'a Leaf, usize);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((leaf, at)) = self.leaf.filter(|&(leaf, at)| at < leaf.len()) {
                self.leaf = Some((leaf, at + 1));
                return Some((leaf, at));
            }

            match self.nodes.pop()? {
                Node::Leaf(leaf) => self.leaf = Some((leaf, 0)),
                Node::Inner(inner) => {
                    self.nodes.extend(inner.children().iter().rev().map(|child| &child.node));
                }
            }
        }
    }
}
