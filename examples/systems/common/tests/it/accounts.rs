use std::time::Duration;

use axum::{Router, routing::any};
use common::accounts::{self, Account, AccountError, AccountOptions, Accounts, Role};
use common::{ClientInfo, Running, Server, ServerOptions, Shutdown, Store};
use reqwest::{Method, RequestBuilder};
use testing::{Data, status};

use crate::store::open;

struct System {
    accounts: Accounts,
    store: Store,
    running: Running,
    client: reqwest::Client,
    _data: Data,
}

impl System {
    async fn start() -> Self {
        let data = Data::new();
        let store = open(&data, &[accounts::SCHEMA]).await;
        let options =
            AccountOptions { demo_password: Some("secret".to_owned()), ..Default::default() };
        let accounts = Accounts::new(store.clone(), "test").unwrap();
        drop(accounts.set_up(&options).await.unwrap());
        let app = Router::new().route("/name", any(async |account: Account| account.name));
        let trust = vec!["127.0.0.1/32".parse().unwrap()];
        let server =
            Server::new(&ServerOptions { trust, ..Default::default() }).accounts(&accounts);
        let running = server.start(([127, 0, 0, 1], 0).into(), app, Shutdown::default());
        Self {
            accounts,
            store,
            running: running.await.unwrap(),
            client: reqwest::Client::new(),
            _data: data,
        }
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("http://{}{path}", self.running.address()))
    }
}

#[tokio::test]
async fn a_cookie_works_for_its_own_origin_until_the_person_signs_out() {
    let system = System::start().await;
    let sign_in = system.request(Method::POST, "/account/session");
    let response = sign_in.body(r#"{"name": "bob", "password": "secret"}"#).send().await.unwrap();
    let (cookie, flags) =
        response.headers()["set-cookie"].to_str().unwrap().split_once(';').unwrap();
    assert!(cookie.starts_with("test_session=") && flags.ends_with("HttpOnly; SameSite=Lax"));
    let request =
        |method, path| system.request(method, path).header("cookie", format!("a=b; {cookie}"));
    assert_eq!(request(Method::POST, "/name").send().await.unwrap().text().await.unwrap(), "bob");
    let foreign = |method| request(method, "/name").header("origin", "http://127.0.0.1:1");
    assert_eq!(status(foreign(Method::POST)).await, 403);
    assert_eq!(status(foreign(Method::GET).header("upgrade", "websocket")).await, 403);
    assert_eq!(status(request(Method::DELETE, "/account/session")).await, 204);
    let refused = request(Method::GET, "/name").send().await.unwrap();
    assert!(refused.headers()["www-authenticate"].as_bytes().starts_with(b"Basic"));
}

#[tokio::test]
async fn guesses_are_limited_without_locking_out_other_clients() {
    let system = System::start().await;
    let guess = |client, password| {
        let request = system.request(Method::GET, "/name").header("x-forwarded-for", client);
        status(request.basic_auth("ada", Some(password)))
    };
    let correct = futures_util::future::join_all((0..30).map(|_| guess("192.0.2.1", "secret")));
    assert_eq!(correct.await, [200; 30]);
    let mut guesses = 0;
    while guess("192.0.2.2", "wrong").await == 401 {
        guesses += 1;
        assert!(guesses < 20);
    }
    assert_eq!(guess("192.0.2.2", "secret").await, 429);
    assert_eq!(guess("192.0.2.3", "secret").await, 200);
}

#[tokio::test]
async fn only_operators_add_accounts() {
    let system = System::start().await;
    for (by, name, expected) in
        [("bob", "eve", 403), ("ada", "../eve", 400), ("ada", "eve", 201), ("ada", "eve", 409)]
    {
        let request = system.request(Method::POST, "/accounts").basic_auth(by, Some("secret"));
        assert_eq!(status(request.body(format!(r#"{{"name": "{name}"}}"#))).await, expected);
    }
    assert_eq!(system.accounts.role("eve").await, Ok(Some(Role::Person)));
    assert_eq!(status(system.request(Method::GET, "/name").basic_auth("eve", Some(""))).await, 401);
}

#[tokio::test]
async fn a_code_works_once_and_a_token_until_it_ends() {
    let System { accounts, store, .. } = &System::start().await;
    let code = accounts.issue_code("bob", "access").await.unwrap();
    assert_eq!(accounts.by_token(&code).await, Err(AccountError::Unauthorized));
    assert_eq!(accounts.redeem(&code, "other").await, Err(AccountError::Unauthorized));
    assert_eq!(accounts.redeem(&code, "access").await.unwrap(), "bob");
    assert_eq!(accounts.redeem(&code, "access").await, Err(AccountError::Unauthorized));

    let expired = accounts.issue("bob", Some(Duration::ZERO)).await.unwrap();
    assert_eq!(accounts.by_token(&expired).await, Err(AccountError::Unauthorized));
    let token = accounts.issue("bob", None).await.unwrap();
    let stored = sqlx::query_scalar::<_, String>("select hash from account_tokens");
    assert!(!stored.fetch_all(store.pool()).await.unwrap().contains(&token));
    assert_eq!(accounts.by_token(&token).await.unwrap().name, "bob");
    accounts.revoke(&token).await.unwrap();
    assert_eq!(accounts.by_token(&token).await, Err(AccountError::Unauthorized));
}

#[tokio::test]
async fn options_replace_passwords_and_the_tokens_of_services() {
    let System { accounts, .. } = &System::start().await;
    let stolen = accounts.issue("bob", None).await.unwrap();
    for service in ["chat=the-first-long-token", "chat=the-second-long-token"] {
        let options = AccountOptions {
            service_token: vec![service.to_owned()],
            reset_password: vec!["bob".to_owned()],
            demo_password: Some("new".to_owned()),
            ..Default::default()
        };
        drop(accounts.set_up(&options).await.unwrap());
    }
    assert!(accounts.by_token("the-second-long-token").await.unwrap().acts_for("ada"));
    assert!(
        !accounts
            .by_password("bob", "new", &ClientInfo::from(std::net::IpAddr::from([192, 0, 2, 1])))
            .await
            .unwrap()
            .acts_for("ada")
    );
    accounts
        .by_password("bob", "secret", &ClientInfo::from(std::net::IpAddr::from([192, 0, 2, 1])))
        .await
        .unwrap_err();
    accounts.by_token("the-first-long-token").await.unwrap_err();
    accounts.by_token(&stolen).await.unwrap_err();
}
