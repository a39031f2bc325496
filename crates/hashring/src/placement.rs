/// Implements the methods that all placements share.
///
/// The type needs the fields `nodes: Arc<NodeTable>` and `hash: HashFunction` and the methods
/// `owner(hash) -> Option<u32>` and `order(hash) -> Order`.
macro_rules! placement_methods {
    ($placement:ty) => {
        impl $placement {
            /// Returns the node that owns `key`, or `None` if no node has a weight above 0.
            #[inline]
            pub fn get(&self, key: &[u8]) -> Option<&$crate::Node> {
                self.get_hashed(self.hash.hash(key))
            }

            /// Like [`get`](Self::get), but takes the hash of the key.
            ///
            /// You can use [`hash_function`](Self::hash_function) or any other 64-bit hash function, as
            /// long as all processes use the same.
            #[inline]
            pub fn get_hashed(&self, hash: u64) -> Option<&$crate::Node> {
                self.owner(hash).map(|owner| self.nodes.node(owner))
            }

            /// Returns the `count` different nodes that hold `key`, starting with the owner.
            ///
            /// The nodes are in as many different zones as possible. The list is shorter than `count` if
            /// there are too few nodes.
            #[inline]
            pub fn replicas(&self, key: &[u8], count: usize) -> $crate::NodeList<'_> {
                self.replicas_hashed(self.hash.hash(key), count)
            }

            /// Like [`replicas`](Self::replicas), but takes the hash of the key.
            #[inline]
            pub fn replicas_hashed(&self, hash: u64, count: usize) -> $crate::NodeList<'_> {
                self.order(hash).replicas(&self.nodes, count)
            }

            /// Returns all nodes that can hold `key`, in order of preference.
            ///
            /// Use this to find the first healthy node. The first nodes are the
            /// [`replicas`](Self::replicas).
            #[inline]
            pub fn candidates(&self, key: &[u8]) -> $crate::Candidates<'_> {
                self.candidates_hashed(self.hash.hash(key))
            }

            /// Like [`candidates`](Self::candidates), but takes the hash of the key.
            #[inline]
            pub fn candidates_hashed(&self, hash: u64) -> $crate::Candidates<'_> {
                $crate::Candidates::new(&self.nodes, self.order(hash))
            }

            /// Returns the function that hashes the keys.
            pub fn hash_function(&self) -> $crate::HashFunction {
                self.hash
            }

            /// Returns all nodes, sorted by id. [`Jump`](crate::Jump) keeps the given order instead.
            pub fn nodes(&self) -> &[$crate::Node] {
                self.nodes.nodes()
            }
        }
    };
}

pub(crate) use placement_methods;
