//! Rate limiting in frameworks that do not use tower. `src/guide/frameworks.md` quotes each module
//! exactly.

pub mod with_poem;
pub mod with_rocket;
pub mod with_salvo;
