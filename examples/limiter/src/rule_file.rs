//! The rules of the file, their reload, and how often each of them has allowed and denied a request.

use std::collections::HashMap;
use std::mem::discriminant;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use service::Error;
use voussoir::tower::{Rule, RuleSet, Rules};

use crate::backend::Backend;

pub(crate) struct RuleFile {
    pub(crate) rules: Rules,
    path: Option<PathBuf>,
    is_in_redis: bool,
    in_force: Mutex<RuleSet>,
    /// Why the last reload has failed.
    error: Mutex<Option<String>>,
    /// The allowed and the denied requests of this node, by the name of the rule.
    counts: Arc<Mutex<HashMap<String, [u64; 2]>>>,
}

impl RuleFile {
    pub(crate) fn open(path: Option<PathBuf>, backend: Backend) -> Result<Self, Error> {
        let (set, is_in_redis) = (read(path.as_deref())?, matches!(backend, Backend::Redis(..)));
        let counts = Arc::new(Mutex::new(HashMap::<_, [u64; 2]>::new()));
        let all = Arc::clone(&counts);
        let rules = Rules::new(set.clone(), move |rule| {
            let all = Arc::clone(&all);
            backend.limiter("rules", rule.plan(), move |event| {
                let column = usize::from(!event.decision.is_allowed());
                all.lock().entry(event.plan.to_owned()).or_default()[column] += 1;
            })
        })?;
        Ok(Self { rules, path, is_in_redis, in_force: set.into(), error: None.into(), counts })
    }

    /// Reads the file again. If it is invalid, the old rules stay in force.
    pub(crate) fn reload(&self) {
        let result = self.replace().inspect(|()| tracing::info!("reloaded the rules"));
        let error = result.err().inspect(|error| tracing::error!("keeping the old rules: {error}"));
        *self.error.lock() = error.map(|error| error.to_string());
    }

    fn replace(&self) -> Result<(), Error> {
        let (old, new) = (self.in_force.lock().clone(), read(self.path.as_deref())?);
        let is_reset = |new: &&Rule| old.rules().iter().any(|old| restarts_in_redis(old, new));
        if self.is_in_redis
            && let Some(rule) = new.rules().iter().find(is_reset)
        {
            let expected = "expected its old algorithm and period, or a new name";
            return Err(
                format!("rule `{}` would start anew in Redis: {expected}", rule.name()).into()
            );
        }
        self.rules.reconfigure(new.clone())?;
        self.counts.lock().retain(|name, _| new.rules().iter().any(|rule| rule.name() == name));
        *self.in_force.lock() = new;
        Ok(())
    }

    pub(crate) fn status(&self) -> Value {
        let (set, counts) = (self.in_force.lock().clone(), self.counts.lock().clone());
        json!({ "rules": set.rules(), "counts": counts, "error": *self.error.lock() })
    }
}

fn read(path: Option<&Path>) -> Result<RuleSet, Error> {
    let Some(path) = path else { return Ok(toml::from_str(include_str!("../rules.toml"))?) };
    let read = || Ok(toml::from_str(&std::fs::read_to_string(path)?)?);
    read().map_err(|error: Error| format!("cannot read {}: {error}", path.display()).into())
}

/// Returns whether a change gives clients a second burst: Redis counts separately for each algorithm and period.
fn restarts_in_redis(old: &Rule, new: &Rule) -> bool {
    let kinds = [old, new].map(|rule| {
        let limit = rule.plan().limits()[0];
        (!limit.refill_time().is_zero()).then(|| (discriminant(&limit), limit.rate().1))
    });
    old.name() == new.name() && matches!(kinds, [Some(old), Some(new)] if old != new)
}
