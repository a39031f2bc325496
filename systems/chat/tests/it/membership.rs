//! Tests for blocking users, managing a group's members, and leaving a group.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use testing::{Data, Program, is_long, ok, status};

use crate::socket::Socket;
use crate::support::{User, new_group, random, start, start_cluster, users};

const USERS: usize = 4;

#[tokio::test]
async fn blocking_a_user_stops_their_direct_messages_until_they_are_unblocked() {
    let node = start(&Data::new(), &[]);
    let [bob, eve] = users(&node, 0..2).await.try_into().unwrap();
    ok(eve.request(&node, "POST /conversations").json(&json!({ "members": ["p0"] }))).await;
    let mut reader = Socket::subscribed(&node, &bob, "p0.p1").await;
    let mut writer = Socket::of(&node, &eve).await;
    writer.say("p0.p1", "before").await;

    for (name, expected) in [("p1", 204), ("p1", 204), ("p0", 422), ("nobody", 422), ("%00", 422)] {
        assert_eq!(status(bob.request(&node, &format!("PUT /blocks/{name}"))).await, expected);
    }
    assert_eq!(ok(bob.request(&node, "GET /blocks")).await, json!(["p1"]));
    assert_eq!(ok(eve.request(&node, "GET /blocks")).await, json!([]));
    assert_eq!(writer.say("p0.p1", "during").await["code"], 103);
    assert_eq!(writer.say("p0.p1", "before").await["offset"], 1);
    assert_eq!(status(eve.upload(&node, "p0.p1", "audio/mpeg", b"picture")).await, 403);

    assert_eq!(status(bob.request(&node, "DELETE /blocks/p1")).await, 204);
    assert_eq!(writer.say("p0.p1", "after").await["offset"], 2);
    assert_eq!([reader.text().await, reader.text().await], ["before", "after"]);
}

#[tokio::test]
async fn leaving_a_group_unsubscribes_all_devices_and_updates_member_and_conversation_lists() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, bob, _]) = new_group(&node).await;
    let mut devices =
        [Socket::subscribed(&node, &bob, &id).await, Socket::subscribed(&node, &bob, &id).await];
    assert_eq!(members(&node, &bob, &id).await, ["p0", "p1", "p2"]);

    let leave = format!("DELETE /conversations/{id}/members/p1");
    assert_eq!(status(bob.request(&node, &leave)).await, 204);
    for device in &mut devices {
        assert_eq!(device.push().await["unsubscribe"]["code"], 2000);
    }
    assert_eq!(members(&node, &ada, &id).await, ["p0", "p2"]);
    assert_eq!(ok(bob.request(&node, "GET /conversations")).await, json!([]));
    let departures = ok(bob.request(&node, "GET /departures")).await;
    assert_eq!(departures, json!([{ "id": id, "title": "Group" }]));
}

#[tokio::test]
async fn group_receipts_shown_to_a_blocked_user_leave_out_the_user_who_blocked_them() {
    let node = start(&Data::new(), &[]);
    let (id, [eve, bob, ada]) = new_group(&node).await;
    let mut socket = Socket::of(&node, &eve).await;
    socket.call("subscribe", &id, json!({ "channel": format!("receipts:{id}") })).await;
    assert_eq!(socket.push().await["pub"]["data"]["read"], 0);

    assert_eq!(status(bob.request(&node, "PUT /blocks/p0")).await, 204);
    socket.say(&id, "one").await;
    socket.say(&id, "two").await;
    Socket::of(&node, &bob).await.mark_read(&id, 1).await;
    Socket::of(&node, &ada).await.mark_read(&id, 2).await;
    assert_eq!(socket.push().await["pub"]["data"], json!({ "delivered": 2, "read": 2 }));
}

async fn members(node: &Program, user: &User, id: &str) -> Vec<String> {
    let members = ok(user.request(node, &format!("GET /conversations/{id}/members"))).await;
    members.as_object().unwrap().keys().cloned().collect()
}

/// A model of the membership rules, with which the nodes must agree. Users are identified by their
/// numbers.
#[derive(Default)]
struct Model {
    blocks: BTreeSet<(usize, usize)>,
    direct: BTreeSet<String>,
    group: String,
    owner: usize,
    members: BTreeSet<usize>,
    /// The users who have left the group, and have not allowed the owner to add them again.
    departed: BTreeSet<usize>,
    last_offset: u64,
    /// How far each present or former member has read.
    read: BTreeMap<usize, u64>,
}

impl Model {
    fn has_block(&self, one: usize, other: usize) -> bool {
        self.blocks.contains(&(one, other)) || self.blocks.contains(&(other, one))
    }

    fn start_group(&mut self, id: &str, owner: usize) {
        id.clone_into(&mut self.group);
        self.owner = owner;
        self.members = (0..USERS).filter(|&user| !self.has_block(owner, user)).collect();
        self.departed.clear();
        self.last_offset = 0;
        self.read = self.members.iter().map(|&user| (user, 0)).collect();
    }

    fn add(&mut self, actor: usize, user: usize) -> bool {
        let is_allowed = actor == self.owner
            && (self.members.contains(&user)
                || !(self.has_block(actor, user) || self.departed.contains(&user)));
        if is_allowed {
            self.members.insert(user);
            self.read.entry(user).or_insert(self.last_offset);
        }
        is_allowed
    }

    /// Returns the members and their read receipts, as `viewer` sees them.
    fn members_for(&self, viewer: usize) -> Value {
        let members = self.members.iter().map(|&user| {
            let receipt = json!({ "delivered": self.read[&user], "read": self.read[&user] });
            (format!("p{user}"), (!self.blocks.contains(&(user, viewer))).then_some(receipt))
        });
        members.collect()
    }

    fn remove(&mut self, actor: usize, user: usize) -> bool {
        let is_allowed = self.members.contains(&actor) && (actor == self.owner || actor == user);
        self.departed.extend((is_allowed && actor == user).then_some(user));
        if is_allowed && self.members.remove(&user) && user == self.owner {
            self.owner = self.members.first().copied().unwrap_or(usize::MAX);
        }
        is_allowed
    }
}

/// Each step goes to a random node, so the test can catch a node that relies on a cached
/// permission.
#[tokio::test]
async fn random_sequences_of_user_blocks_and_invitations_match_the_permission_model() {
    let mut random = random();
    let nodes = start_cluster(&Data::new());
    let users = users(&nodes[0], 0..USERS).await;
    let mut model = Model::default();

    for step in 0..if is_long() { 2000 } else { 150 } {
        let node = &nodes[random.usize(..nodes.len())];
        let prefers_owner = random.bool() && !model.members.is_empty();
        let actor = if prefers_owner { model.owner } else { random.usize(..USERS) };
        let other = (actor + random.usize(1..USERS)) % USERS;
        let request = |line: &str| users[actor].request(node, line);

        let say = async |id: &str| {
            let reply = Socket::of(node, &users[actor]).await.say(id, &step.to_string()).await;
            assert!(reply["offset"].is_u64() || reply["code"] == 103, "{reply}");
            reply["offset"].is_u64()
        };
        let succeeds = async |line: String| match status(request(&line)).await {
            204 => true,
            403 => false,
            status => panic!("step {step}: {line} got {status}"),
        };

        let member = |user| format!("/conversations/{}/members/p{user}", model.group);
        let direct = format!("p{}.p{}", actor.min(other), actor.max(other));
        let is_open = !model.has_block(actor, other);

        let action = if model.members.is_empty() { 0 } else { random.u8(..20) };
        let (is_done, is_allowed) = match action {
            0 => {
                let names: Vec<_> = users.iter().map(|user| &user.name).collect();
                let group = json!({ "title": "Group", "members": names });
                let created = ok(request("POST /conversations").json(&group)).await;
                model.start_group(created["id"].as_str().unwrap(), actor);
                (true, true)
            }
            1 => {
                model.blocks.insert((actor, other));
                (succeeds(format!("PUT /blocks/p{other}")).await, true)
            }
            2 | 3 => {
                model.blocks.remove(&(actor, other));
                (succeeds(format!("DELETE /blocks/p{other}")).await, true)
            }
            4 => {
                let new = json!({ "members": [users[other].name] });
                model.direct.extend(is_open.then_some(direct));
                (status(request("POST /conversations").json(&new)).await == 200, is_open)
            }
            5 | 6 => (say(&direct).await, is_open && model.direct.contains(&direct)),
            7 | 8 => {
                let is_member = model.members.contains(&actor);
                let is_done = say(&model.group).await;
                model.last_offset += u64::from(is_member);
                (is_done, is_member)
            }
            9 | 10 => {
                let is_member = model.members.contains(&actor);
                let mut socket = Socket::of(node, &users[actor]).await;
                let reply = socket.mark_read(&model.group, model.last_offset.cast_signed()).await;
                model.read.extend(is_member.then_some((actor, model.last_offset)));
                (reply["code"].is_null(), is_member)
            }
            11 => {
                model.departed.remove(&other);
                let allow =
                    users[other].request(node, &format!("DELETE /departures/{}", model.group));
                (status(allow).await == 204, true)
            }
            12..17 => (succeeds(format!("PUT {}", member(other))).await, model.add(actor, other)),
            _ => {
                let user = if action == 17 { actor } else { other };
                (succeeds(format!("DELETE {}", member(user))).await, model.remove(actor, user))
            }
        };

        assert_eq!(is_done, is_allowed, "step {step}: action {action} of p{actor} on p{other}");

        if let Some(&viewer) = random.choice(&model.members) {
            let line = format!("GET /conversations/{}/members", model.group);
            let members = ok(users[viewer].request(&nodes[0], &line)).await;
            assert_eq!(members, model.members_for(viewer), "step {step}");
        }
    }
}
