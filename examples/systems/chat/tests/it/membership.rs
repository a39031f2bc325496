//! Blocking, the members of a group, and leaving it.

use std::collections::BTreeSet;

use serde_json::json;
use testing::{Data, Program, is_long, ok, status};

use crate::socket::Socket;
use crate::support::{User, new_group, random, start, start_cluster, users};

#[tokio::test]
async fn a_block_closes_the_direct_conversation_until_it_is_lifted() {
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
    assert_eq!(status(eve.upload(&node, "p0.p1", "image/png", b"picture")).await, 403);

    assert_eq!(status(bob.request(&node, "DELETE /blocks/p1")).await, 204);
    assert_eq!(writer.say("p0.p1", "after").await["offset"], 2);
    assert_eq!([reader.text().await, reader.text().await], ["before", "after"]);
}

#[tokio::test]
async fn a_member_sees_the_others_and_leaves_on_all_devices() {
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
}

async fn members(node: &Program, user: &User, id: &str) -> Vec<String> {
    let members = ok(user.request(node, &format!("GET /conversations/{id}/members"))).await;
    members.as_object().unwrap().keys().cloned().collect()
}

/// What the nodes must agree with. Users are their numbers.
#[derive(Default)]
struct Model {
    blocks: BTreeSet<(usize, usize)>,
    direct: BTreeSet<String>,
    group: String,
    owner: usize,
    members: BTreeSet<usize>,
}

impl Model {
    fn has_block(&self, one: usize, other: usize) -> bool {
        self.blocks.contains(&(one, other)) || self.blocks.contains(&(other, one))
    }

    fn remove(&mut self, actor: usize, user: usize) -> bool {
        let is_allowed = self.members.contains(&actor) && (actor == self.owner || actor == user);
        if is_allowed && self.members.remove(&user) && user == self.owner {
            self.owner = self.members.first().copied().unwrap_or(usize::MAX);
        }
        is_allowed
    }
}

/// Each step goes to any node, so no node may cache a right.
#[tokio::test]
async fn any_sequence_of_blocks_and_invitations_follows_the_rules() {
    const USERS: usize = 4;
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
        let action = if model.members.is_empty() { 0 } else { random.u8(..12) };
        let (is_done, is_allowed) = match action {
            0 => {
                let names: Vec<_> = users.iter().map(|user| &user.name).collect();
                let group = json!({ "title": "Group", "members": names });
                let created = ok(request("POST /conversations").json(&group)).await;
                created["id"].as_str().unwrap().clone_into(&mut model.group);
                model.owner = actor;
                model.members = (0..USERS).filter(|&user| !model.has_block(actor, user)).collect();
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
            7 => (say(&model.group).await, model.members.contains(&actor)),
            8 | 9 => {
                let is_allowed = is_open && actor == model.owner;
                let is_done = succeeds(format!("PUT {}", member(other))).await;
                model.members.extend(is_allowed.then_some(other));
                (is_done, is_allowed)
            }
            _ => {
                let user = if action == 10 { actor } else { other };
                (succeeds(format!("DELETE {}", member(user))).await, model.remove(actor, user))
            }
        };
        assert_eq!(is_done, is_allowed, "step {step}: action {action} of p{actor} on p{other}");

        if let Some(&viewer) = model.members.last() {
            let expected: Vec<_> = model.members.iter().map(|user| format!("p{user}")).collect();
            assert_eq!(
                members(&nodes[0], &users[viewer], &model.group).await,
                expected,
                "step {step}"
            );
        }
    }
}
