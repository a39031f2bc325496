//! Rate limiting in frameworks that do not use tower. `src/guide/frameworks.md` shows each module as it is.

pub mod with_poem;
pub mod with_rocket;
pub mod with_salvo;
