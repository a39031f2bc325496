//! Lists the conformance scenarios ("scenes") for a system, chooses a sample, and runs them.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::Instant;
use std::vec::IntoIter;
use std::{env, fmt, iter, thread};

use fastrand::Rng;

use super::background::runtime;
use super::deployment::{Deployment, Layout};
use super::recovery::{Fault, Outage};
use super::request::Protocol;
use super::route::Route;
use super::server::Server;
use super::system::{Dependency, Description, System};
use super::{Result, access, documentation, isolation, recovery, routes};

/// The number of scenes other than attacks that run concurrently. These scenes spend most of their
/// time waiting.
const WAITING_LANES: usize = 5;

/// A scene that has failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The name of the scene, which includes its route or its fault, if it has one.
    pub scene: String,
    /// What went wrong.
    pub problem: String,
    seed: u64,
    replay: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scene, problem, seed, replay } = self;
        write!(f, "scene `{scene}` with seed {seed}: {problem}\n  replay: {replay}")
    }
}

/// What all scenes of a run share.
pub(super) struct Stage<'a, S> {
    pub(super) system: &'a S,
    pub(super) description: Description,
    /// Servers that the scenes share, because starting one takes seconds. A scene that disturbs a
    /// server starts its own instance of that server.
    pub(super) servers: BTreeMap<Dependency, Server>,
    seed: u64,
}

#[derive(Clone, Debug)]
enum Scene {
    Routes,
    RateLimits,
    Connections,
    Isolation(Layout, Box<Route>),
    Recovery(Outage),
    Access(Layout),
    Documentation,
}

/// Runs the scenes whose names contain `filter`, or a random sample if there is no filter.
pub(super) fn play(system: &impl System, filter: Option<&str>) -> Vec<Failure> {
    let description = system.describe();
    let seed = crate::seed();
    rlimit::increase_nofile_limit(u64::MAX).unwrap();

    let mut scenes = all(&description);
    match filter {
        Some(filter) => scenes.retain(|scene| scene.to_string().contains(filter)),
        None => scenes = sample(scenes, &mut Rng::with_seed(seed)),
    }
    assert!(!scenes.is_empty(), "the name of no scene contains {filter:?}");

    let mut kinds = description.dependencies.iter().map(|&(kind, _)| kind);
    if scenes.iter().any(Scene::needs_servers) && !kinds.all(Server::is_installed) {
        scenes.retain(|scene| !scene.needs_servers());
    }

    let shared = [Dependency::Postgres, Dependency::S3].into_iter();
    let shared =
        shared.filter(|&kind| description.needs(kind) && scenes.iter().any(Scene::is_cluster));
    let servers = shared.map(|kind| (kind, Server::start(kind).unwrap())).collect();

    println!("{}: playing {} scenes with seed {seed}", description.name, scenes.len());
    // Run two attack scenes at a time only if a filter was given and the system has no HTTP/2 port.
    // An HTTP/2 attack and the system under test already keep two cores busy. With a second attack,
    // we would measure the overloaded machine rather than the system.
    let attacking_lanes = if filter.is_some() && description.http2_port.is_none() { 2 } else { 1 };
    Stage { system, description, servers, seed }.play_all(scenes, attacking_lanes)
}

fn all(description: &Description) -> Vec<Scene> {
    let mut scenes = Vec::new();
    for &(dependency, metric) in &description.dependencies {
        for fault in Fault::ALL {
            let outage = |is_busy| Scene::Recovery(Outage { dependency, metric, fault, is_busy });
            scenes.extend([true, false].map(outage));
        }
    }
    scenes.extend([Scene::Routes, Scene::RateLimits, Scene::Documentation, Scene::Connections]);

    let mut attacked = description.routes.clone();
    if let Some(port) = description.http2_port {
        for mut route in description.routes.clone() {
            if route.request.protocol == Protocol::Http1 && route.request.port == port {
                route.request.protocol = Protocol::Http2;
                attacked.push(route);
            }
        }
    }

    let cluster = (!description.dependencies.is_empty()).then_some(Layout::Cluster);
    let single = description.runs_alone.then_some(Layout::Single);
    for layout in single.into_iter().chain(cluster) {
        scenes.push(Scene::Access(layout));
        scenes.extend(attacked.iter().map(|route| Scene::Isolation(layout, route.clone().into())));
    }
    scenes
}

/// Returns a random sample of the scenes: one recovery scene per dependency, one isolation scene
/// per `Layout` (single node or cluster), and all other scenes, which are cheap.
fn sample(mut scenes: Vec<Scene>, random: &mut Rng) -> Vec<Scene> {
    random.shuffle(&mut scenes);
    let mut dependencies = Vec::new();
    let mut layouts = Vec::new();

    scenes.retain(|scene| match scene {
        Scene::Recovery(outage) => is_first(&mut dependencies, outage.dependency),
        Scene::Isolation(layout, _) => is_first(&mut layouts, *layout),
        _ => true,
    });

    // Start the recovery scenes first, because they take longest.
    scenes.sort_by_key(|scene| !matches!(scene, Scene::Recovery(_)));
    scenes
}

fn is_first<T: PartialEq>(seen: &mut Vec<T>, value: T) -> bool {
    let is_first = !seen.contains(&value);
    seen.push(value);
    is_first
}

impl<S: System> Stage<'_, S> {
    fn play_all(&self, scenes: Vec<Scene>, attacking_lanes: usize) -> Vec<Failure> {
        let (attacking, waiting): (Vec<_>, Vec<_>) = scenes.into_iter().partition(Scene::is_attack);
        let attacking = Mutex::new(attacking.into_iter());
        let waiting = Mutex::new(waiting.into_iter());
        let queues = [vec![&attacking; attacking_lanes], vec![&waiting; WAITING_LANES]].concat();

        let test = thread::current().name().unwrap_or("conformance").to_owned();
        let failures = Mutex::new(Vec::new());
        let lane = |queue: &Mutex<IntoIter<Scene>>| {
            let scenes = iter::from_fn(|| queue.lock().unwrap().next());
            let found: Vec<_> = scenes.filter_map(|scene| self.report(&scene, &test)).collect();
            failures.lock().unwrap().extend(found);
        };

        thread::scope(|scope| {
            for queue in queues {
                // Name the thread after the test, because `skip` prints the current thread's name.
                let thread = thread::Builder::new().name(test.clone());
                thread.spawn_scoped(scope, || lane(queue)).unwrap();
            }
        });
        failures.into_inner().unwrap()
    }

    /// Runs a scene and prints a line with the result. Returns `None` if the scene passes.
    fn report(&self, scene: &Scene, test: &str) -> Option<Failure> {
        let name = scene.to_string();
        let mut hasher = DefaultHasher::new();
        (self.seed, &name).hash(&mut hasher);
        let random = Rng::with_seed(hasher.finish());

        let start = Instant::now();
        let played =
            catch_unwind(AssertUnwindSafe(|| runtime().block_on(self.play(scene, random))));
        let seconds = start.elapsed().as_secs_f64();
        let problem = match played {
            Ok(Ok(measurements)) => {
                println!("ok     {seconds:4.1} s  {name}: {measurements}");
                return None;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it panicked, see above".to_owned(),
        };
        println!("FAILED {seconds:4.1} s  {name}: {}", problem.lines().next().unwrap_or_default());

        let replay = replay_command(&name, self.seed, test);
        Some(Failure { scene: name, problem, seed: self.seed, replay })
    }

    /// Runs a scene, and returns a summary of its measurements.
    async fn play(&self, scene: &Scene, mut random: Rng) -> Result<String> {
        let mut deployment = match scene {
            Scene::Documentation => return documentation::play(&self.description),
            Scene::Routes | Scene::RateLimits | Scene::Connections => {
                let layout =
                    if self.description.runs_alone { Layout::Single } else { Layout::Cluster };
                Deployment::start(self, layout, None)?
            }
            Scene::Isolation(layout, _) | Scene::Access(layout) => {
                Deployment::start(self, *layout, None)?
            }
            Scene::Recovery(outage) => {
                Deployment::start(self, Layout::Cluster, Some(outage.dependency))?
            }
        };

        let result = match scene {
            Scene::Routes => routes::are_described(&deployment).await,
            Scene::RateLimits => routes::are_limited(&mut deployment).await,
            Scene::Connections => isolation::hoard_connections(&deployment).await,
            Scene::Isolation(_, route) => {
                isolation::play(&mut deployment, route, &mut random).await
            }
            Scene::Recovery(outage) => recovery::play(&mut deployment, *outage, &mut random).await,
            Scene::Access(_) => access::play(&deployment).await,
            Scene::Documentation => unreachable!("it has no deployment"),
        };
        result.map_err(|error| format!("{error}{}", deployment.logs()).into())
    }
}

fn replay_command(scene: &str, seed: u64, test: &str) -> String {
    let release = env::var("VOUSSOIR_RELEASE").map(|path| format!("VOUSSOIR_RELEASE={path} "));
    let release = release.unwrap_or_default();
    let profile = if cfg!(debug_assertions) { "" } else { " --release" };
    let package = env::var("CARGO_PKG_NAME").unwrap_or_else(|_| "PACKAGE".to_owned());
    format!(
        "{release}VOUSSOIR_SEED={seed} VOUSSOIR_SCENE='{scene}' \
         cargo test{profile} --all-features -p {package} {test} -- --include-ignored --nocapture"
    )
}

impl Scene {
    /// Returns whether the scene attacks the system under test with heavy load, which keeps the
    /// CPUs busy.
    fn is_attack(&self) -> bool {
        matches!(self, Self::Isolation(..) | Self::Connections)
    }

    fn is_cluster(&self) -> bool {
        matches!(
            self,
            Self::Recovery(_) | Self::Isolation(Layout::Cluster, _) | Self::Access(Layout::Cluster)
        )
    }

    fn needs_servers(&self) -> bool {
        self.is_cluster() || matches!(self, Self::Documentation)
    }
}

impl fmt::Display for Scene {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Routes => write!(f, "routes: described"),
            Self::RateLimits => write!(f, "routes: limited"),
            Self::Connections => write!(f, "isolation: connections"),
            Self::Isolation(layout, route) => {
                let is_http2 = route.request.protocol == Protocol::Http2;
                let version = if is_http2 { "HTTP/2, " } else { "" };
                write!(f, "isolation: {version}{} ({layout})", route.request.line())
            }
            Self::Recovery(outage) => write!(f, "recovery: {outage}"),
            Self::Access(layout) => write!(f, "access ({layout})"),
            Self::Documentation => write!(f, "documentation"),
        }
    }
}
