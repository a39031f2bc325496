//! Tests the SQL and the `keep_leased` function in the documentation of `WorkerLease`, with real
//! generators in simulated time.

use std::collections::HashSet;
use std::error::Error;
use std::future::{Ready, ready};
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::FutureExt;
use voussoir::idgen::{
    ClockStrategy, ManualClock, Nanos, Snowflake, SnowflakeBuilder, WorkerLease,
};

use super::session::{Session, bind};
use super::{Postgres, statements_of};

const PAGE: &str = include_str!("../../../crates/idgen/src/lease.rs");
const TTL: Duration = Duration::from_mins(1);

/// The lease of this process, and the generator from which its handlers take their ids.
type Current = Mutex<Option<(WorkerLease, Snowflake)>>;

async fn keep_leased(
    database: &Database,
    options: SnowflakeBuilder,
    current: &Current,
) -> Result<(), Box<dyn Error>> {
    let held = current.lock().unwrap().clone();
    if let Some((lease, ids)) = held {
        if let Some(renewed) = database.renew(&lease).await? {
            return Ok(ids.extend_lease(&renewed)?);
        }

        // Another process may have the worker id by now, so stop all clones of the generator.
        ids.close();
        *current.lock().unwrap() = None;
    }

    let lease = database.lease().await?.ok_or("all worker ids are taken")?;
    let ids = options.lease(&lease).build()?;
    *current.lock().unwrap() = Some((lease, ids));
    Ok(())
}

type Reply = Ready<io::Result<Option<WorkerLease>>>;

struct Database {
    /// `None` while the processes cannot reach the server.
    session: Option<Session>,
    clock: ManualClock,
    lease: String,
    renew: String,
}

impl Database {
    fn create(db: &Postgres, page: &str, workers: u32) -> Self {
        let [create, fill, lease, renew, _release] = statements_of(page).try_into().unwrap();
        let fill = bind(&fill, &[(":max_worker", &(workers - 1))]);
        db.query(&format!("{create}; {fill}"));

        let clock = ManualClock::new();
        clock.set(Nanos::from_secs(1_700_000_000));
        Self { session: Some(Session::open(db)), clock, lease, renew }
    }

    fn lease(&self) -> Reply {
        self.update(&self.lease, |row| {
            WorkerLease::new(row[0], row[1], self.clock.now(), Nanos::from_nanos(row[2]))
        })
    }

    fn renew(&self, lease: &WorkerLease) -> Reply {
        let worker = lease.worker();
        let fence = lease.fence();
        let renew = self.renew.replace(":worker", &worker.to_string());
        let renew = renew.replace(":fence", &fence.to_string());

        self.update(&renew, |row| {
            WorkerLease::new(worker, fence, self.clock.now(), Nanos::from_nanos(row[0]))
        })
    }

    fn update(&self, statement: &str, to_lease: impl Fn(Vec<u64>) -> WorkerLease) -> Reply {
        let Some(session) = &self.session else {
            return ready(Err(ErrorKind::NotConnected.into()));
        };

        let now = self.clock.now().as_nanos();
        let rows = session.query(&bind(statement, &[(":now", &now), (":ttl", &TTL.as_nanos())]));
        let columns = |row: &String| row.split('|').map(|it| it.parse().unwrap()).collect();
        ready(Ok(rows.first().map(columns).map(to_lease)))
    }
}

#[derive(Default)]
struct Process {
    current: Current,
    /// Whether the process has stopped calling the database, although it still makes ids.
    is_cut_off: bool,
}

impl Process {
    fn generator(&self) -> Option<Snowflake> {
        self.current.lock().unwrap().clone().map(|(_, ids)| ids)
    }
}

#[derive(Debug, Default, PartialEq)]
struct Damage {
    failed: u32,
    repeated: u32,
}

/// Simulates `seconds` seconds, in which each process asks for an id every second. A process that
/// is not cut off also calls `keep_leased` every 10 s.
fn run(database: &Database, processes: &[Process], seconds: u32) -> Damage {
    let options = SnowflakeBuilder::default()
        .clock(&database.clock)
        .when_exhausted(ClockStrategy::Reject)
        .when_clock_behind(ClockStrategy::Reject);
    let mut seen = HashSet::new();
    let mut damage = Damage::default();

    for second in 0..seconds {
        for process in processes {
            if second % 10 == 0 && !process.is_cut_off {
                _ = keep_leased(database, options.clone(), &process.current).now_or_never();
            }

            match process.generator().map(|ids| ids.next()) {
                Some(Ok(id)) => damage.repeated += u32::from(!seen.insert(id)),
                _ => damage.failed += 1,
            }
        }
        database.clock.advance(Duration::from_secs(1));
    }
    damage
}

#[test]
fn the_documentation_shows_the_same_keep_leased_function_as_these_tests() {
    let lines = PAGE.lines().filter_map(|line| line.strip_prefix("///"));
    let lines: Vec<_> = lines.map(|line| line.trim_prefix(' ')).collect();
    let page = lines.join("\n");
    let (function, _) = page[page.find("type Current").unwrap()..].split_once("```").unwrap();

    assert!(include_str!("leases.rs").contains(function));
}

#[test]
fn all_processes_make_ids_again_after_an_outage() {
    let Some(db) = Postgres::start() else { return };
    let mut database = Database::create(&db, PAGE, 10);
    let processes: [Process; 10] = Default::default();
    let veterans = &processes[5..];
    assert_eq!(run(&database, veterans, 120), Damage::default());

    database.session = None;
    db.crash();
    assert_eq!(run(&database, veterans, 50), Damage::default(), "the leases are still valid");
    assert_eq!(run(&database, veterans, 40), Damage { failed: 5 * 40, repeated: 0 });

    // After the outage, the five new processes ask for leases first. PostgreSQL may give them any
    // free worker id, so reorder the rows to make sure that they get the ids from the old
    // processes' expired leases.
    db.listen();
    db.query("CREATE INDEX used_first ON workers (until DESC)");
    db.query("CLUSTER workers USING used_first; DROP INDEX used_first");
    database.session = Some(Session::open(&db));
    let old_generator = veterans[0].generator().unwrap();

    assert_eq!(run(&database, &processes, 120), Damage::default());
    assert!(old_generator.next().is_err(), "renewing alone would have been enough");
}

/// Lets a process hold a lease for 10 s, and then fails over to a standby that does not know about
/// the lease. Returns the database and two processes: a new process, and the process that held the
/// lease.
fn lose_a_lease(db: &Postgres, page: &str) -> (Database, [Process; 2]) {
    let mut database = Database::create(db, page, 2);
    let processes: [Process; 2] = Default::default();

    db.create_standby();
    run(&database, &processes[1..], 10);
    db.fail_over();

    database.session = Some(Session::open(db));
    (database, processes)
}

#[test]
fn a_failover_duplicates_a_worker_id_only_until_the_lost_lease_ends() {
    let Some(db) = Postgres::start() else { return };
    let (database, mut processes) = lose_a_lease(&db, PAGE);

    // In the worst case, the holder cannot reach the new server, so it does not find out that its
    // lease is lost.
    processes[1].is_cut_off = true;
    assert_eq!(run(&database, &processes, 50), Damage { failed: 0, repeated: 50 });
    assert_eq!(run(&database, &processes, 30), Damage { failed: 30, repeated: 0 });

    processes[1].is_cut_off = false;
    assert_eq!(run(&database, &processes, 600), Damage::default());
}

#[test]
fn a_process_stops_using_a_lost_lease_at_its_next_renewal() {
    let Some(db) = Postgres::start() else { return };
    let (database, processes) = lose_a_lease(&db, PAGE);
    let clone_in_a_handler = processes[1].generator().unwrap();

    assert_eq!(run(&database, &processes, 10), Damage::default());
    assert!(clone_in_a_handler.next().is_err());
}

/// Replaces the lease's fencing token (`fence`) with a plain counter. This shows that the two tests
/// above pass only because the documented SQL raises that token to at least the current time.
#[test]
fn with_a_plain_counter_as_fencing_token_a_worker_id_stays_duplicated_after_a_failover() {
    let Some(db) = Postgres::start() else { return };
    let page = PAGE.replace("GREATEST(fence + 1, :now)", "fence + 1");
    let (database, processes) = lose_a_lease(&db, &page);

    assert_eq!(run(&database, &processes, 600), Damage { failed: 0, repeated: 600 });
}
