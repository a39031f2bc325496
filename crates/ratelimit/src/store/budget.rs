//! The operations of the [`Store`] that involve [holds](super::holds).

use std::time::Duration;

use voussoir_core::ConfigError;

use crate::algorithm::calendar_month::require_month;
use crate::decision::Decision;
use crate::key::{AsKey, Scope};
use crate::limit::Limit;
use crate::operation::Operation;
use crate::plan::Plan;
use crate::settlement::Settlement;
use crate::store::holds::{CountId, Hold};
use crate::store::shard::Shard;
use crate::store::table::Table;
use crate::store::{Applied, Store, table};

/// What the store needs to settle a reservation, besides the plan that was charged.
#[derive(Clone, Copy)]
pub(crate) struct Charge {
    pub(crate) hash: u64,
    is_custom: bool,
    /// In nanoseconds since 1970.
    charged_at: u64,
    /// The serial number of the hold, which only the reservations of a [budget](Plan::is_budget)
    /// have.
    pub(crate) hold: Option<u32>,
}

impl Store {
    /// Checks a request, and charges it if it is allowed. If the charge has a hold, the caller must
    /// [`settle`](Self::settle) it.
    #[inline(always)]
    pub(crate) fn reserve(&self, key: &(impl AsKey + ?Sized), n: u32) -> (Decision, Plan, Charge) {
        self.apply(
            key,
            Operation::Check,
            n,
            #[inline(always)]
            |decision, checked| self.charge(decision, checked),
        )
    }

    /// Corrects a charge, and ends its hold.
    pub(crate) fn settle(&self, plan: &Plan, charge: Charge, estimate: u32, actual: u32) {
        let Charge { hash, is_custom, charged_at, mut hold } = charge;
        let charged_limits = plan.limits();
        let scope = if is_custom {
            Scope::Custom(charged_limits[0])
        } else {
            Scope::Plan(Some(plan.name()))
        };

        let mut settlement =
            Settlement { charged_limits, charged_at, estimate, actual, is_replaced: false };
        self.with_room(hash, scope, |shard| {
            // Only the first attempt ends the hold.
            if let Some(serial) = hold.take()
                && let Some(holds) = &mut shard.holds
            {
                let count = self.count_id(plan, is_custom);
                settlement.is_replaced = holds.end(&Hold { hash, count, charged_at, serial });
            }

            match scope {
                _ if actual == estimate && !settlement.is_replaced => Ok(()),
                Scope::Plan(name) => {
                    let Shard { time, tables, index, .. } = shard;
                    let name = name.filter(|_| tables.len() > 1);
                    let table = table::of_plan(tables, index.as_ref(), name);
                    self.advance(time, table.is_coarse);
                    table.settle(hash, &settlement, *time)
                }
                Scope::Custom(limit) => {
                    let now = self.exact_time(shard);
                    shard.custom.settle(hash, limit, &settlement, now)
                }
            }
        });
    }

    pub(crate) fn raise(
        &self,
        hash: u64,
        scope: Scope<'_>,
        used: u32,
        as_of: u64,
    ) -> Result<(), ConfigError> {
        self.with_room(hash, scope, |shard| {
            let now = self.exact_time(shard);
            let (is_raised, count) = match scope {
                Scope::Plan(name) => {
                    let table = table::of_plan(&mut shard.tables, shard.index.as_ref(), name);
                    if let Err(error) = require_month(table.plan.limits(), name.is_some()) {
                        return Ok(Err(error));
                    }
                    (table.raise(hash, used, as_of, now)?, self.plan_id(&table.plan))
                }
                Scope::Custom(limit) => {
                    if let Err(error) = require_month(&[limit], true) {
                        return Ok(Err(error));
                    }
                    (shard.custom.raise(hash, limit, used, as_of, now)?, CountId::CUSTOM_MONTH)
                }
            };

            if is_raised {
                self.replace_estimates(shard, hash, count);
            }
            Ok(Ok(()))
        })
    }

    /// Records a reservation that was just checked, and begins its hold if it needs one.
    #[inline(always)]
    fn charge(&self, mut decision: Decision, checked: Applied<'_>) -> (Decision, Plan, Charge) {
        let Applied { hash, plan, is_custom, now, holds } = checked;

        let mut hold = None;
        if plan.is_budget() {
            let holds = holds.get_or_insert_default();
            let count = self.count_id(plan, is_custom);
            if decision.is_allowed() {
                hold = Some(holds.begin(hash, count, now));
            } else if let Some(newest) = holds.newest(hash, count) {
                let age = Duration::from_nanos(now.saturating_sub(newest));
                decision = decision.while_running(age);
            }
        }
        (decision, plan.clone(), Charge { hash, is_custom, charged_at: now, hold })
    }

    /// Notes that the `raised` count of a key lacks the estimates of its running reservations.
    fn replace_estimates(&self, shard: &mut Shard, hash: u64, raised: CountId) {
        let Shard { tables, holds: Some(holds), .. } = shard else { return };

        // The default plan has taken over the usage of retired plans, including their estimates.
        // Few holds belong to another count than the raised one, so search the plans only for them.
        let is_of = |count, table: &Table| self.plan_id(&table.plan) == count;
        let is_retired =
            |count: CountId| !count.is_custom() && !tables.iter().any(|it| is_of(count, it));

        // The holds of a count lie together, so one search serves them all.
        let mut last = (raised, true);
        holds.replace_estimates(hash, |count| {
            if count != last.0 {
                last = (count, count == raised || (is_of(raised, &tables[0]) && is_retired(count)));
            }
            last.1
        });
    }

    #[inline]
    fn count_id(&self, plan: &Plan, is_custom: bool) -> CountId {
        match plan.limits() {
            _ if !is_custom => self.plan_id(plan),
            [Limit::CalendarMonth(_)] => CountId::CUSTOM_MONTH,
            _ => CountId::CUSTOM,
        }
    }

    #[inline]
    fn plan_id(&self, plan: &Plan) -> CountId {
        CountId(self.hash(plan.name()))
    }
}
