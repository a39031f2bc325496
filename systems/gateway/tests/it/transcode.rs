//! Tests transcoding, from JSON clients through the gateway to a tonic server. The descriptor sets
//! are compiled with `protoc`.

use std::fs;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use gateway::{Config, Gateway};
use http_body_util::BodyExt;
use prost::encoding::bytes::encode as encode_field;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;
use tonic::Code;
use tonic::transport::Channel;

use crate::grpc_server::{self, State, compile, manual_block};
use crate::observe::{assert_fields, until_metric, why};
use crate::raw_codec::Raw;
use crate::support::{Answer, KEY, ask, command, full, gateway, read, request, send, until};

/// A transcoding gateway in front of the gRPC echo server, whose upstream id is `a`.
struct Echo {
    gateway: Gateway,
    server: Arc<State>,
}

impl Echo {
    /// Starts the server and the gateway, or returns `None` if `protoc` or googleapis is missing.
    /// `options` go into the route's `transcode` table, and `more` is appended after the route.
    async fn start(options: &str, more: &str) -> Option<Self> {
        let directory = TempDir::new().unwrap();
        let files = ["--include_imports", "echo.proto", "google/rpc/error_details.proto"];
        let descriptor_set = compile(directory.path(), &files)?;

        let (address, server) = grpc_server::start().await;
        let config = format!(
            "[health]\ntype = 'off'\n[timeouts]\nconnect = '20s'\n\
             [[upstream]]\nid = 'a'\nhttp2 = true\nurl = 'http://{address}'\n\
             [[route]]\ntranscode = {{ descriptor_set = '{}', {options} }}\n{more}",
            descriptor_set.display()
        );
        Some(Self { gateway: gateway(&config, &[]).await, server })
    }

    /// Sends a request such as `POST /items {"count": 1}`.
    async fn send(&self, line: &str) -> Answer {
        let mut parts = line.splitn(3, ' ');
        let method = parts.next().unwrap();
        let path = parts.next().unwrap();
        let body = full(parts.next().unwrap_or_default().to_owned());
        read(send(&self.gateway, request(path).method(method).body(body).unwrap()).await).await
    }

    async fn assert_echoes(&self, cases: &[(&str, Value)]) {
        for (line, expected) in cases {
            let answer = self.send(line).await;
            assert_eq!((answer.status.as_u16(), &parse(&answer.body)), (200, expected), "{line}");
            assert_eq!(answer.header("content-type"), Some("application/json"));
        }
    }

    /// Calls a method with a gRPC client.
    async fn call(&self, method: &str) -> Code {
        let endpoint = Channel::from_shared(format!("http://{}", self.gateway.address())).unwrap();
        let mut client = tonic::client::Grpc::new(endpoint.connect().await.unwrap());
        client.ready().await.unwrap();

        let response =
            client.unary(tonic::Request::new("".into()), method.parse().unwrap(), Raw).await;
        response.map_or_else(|status| status.code(), |_| Code::Ok)
    }

    /// Sends a request, and returns the HTTP status and the gRPC code in the response body.
    async fn error(&self, line: &str) -> (u16, Value) {
        let answer = self.send(line).await;
        (answer.status.as_u16(), parse(&answer.body)["code"].clone())
    }
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn lines(answer: &Answer) -> Vec<Value> {
    answer.body.lines().map(parse).collect()
}

#[tokio::test]
async fn a_tonic_server_with_an_annotated_api_answers_curl() {
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("library.proto"), manual_block("// library.proto")).unwrap();
    let Some(descriptor_set) = compile(directory.path(), &["--include_imports", "library.proto"])
    else {
        return;
    };
    if !testing::installed("curl") {
        return;
    }

    let (address, _) = grpc_server::start().await;
    let config = manual_block("# library.toml")
        .replace("127.0.0.1:50051", &address.to_string())
        .replace("\"library.pb\"", &format!("'{}'", descriptor_set.display()));
    let gateway = gateway(&format!("[timeouts]\nconnect = '20s'\n{config}"), &[]).await;

    let commands = manual_block("curl localhost:8080/v1/shelves").lines();
    let outputs = manual_block(r#"{"name":"shelves/1/books/1""#).lines();
    assert_eq!((commands.clone().count(), outputs.clone().count()), (4, 4));
    for (command, shown) in commands.zip(outputs) {
        let command = command.replace("localhost:8080", &gateway.address().to_string());
        let output = Command::new("sh").args(["-c", &command]).output().await.unwrap();
        let output = String::from_utf8(output.stdout).unwrap();

        match shown.split_once('…') {
            Some((start, end)) => {
                assert!(output.starts_with(start) && output.ends_with(end), "{output}");
            }
            None => assert_eq!(output.trim_end(), shown),
        }
    }
}

#[tokio::test]
async fn path_variables_and_query_parameters_set_grpc_message_fields() {
    let Some(echo) = Echo::start("", "").await else { return };

    echo.assert_echoes(&[
        ("GET /items/a%20b%2Fc+%25%C3%A9", json!({ "name": "a b/c+%é" })),
        ("GET /items/newest", json!({})),
        ("GET /items/a:child", json!({ "child": { "name": "a" } })),
        ("GET /items/a%3Achild", json!({ "name": "a:child" })),
        ("GET /numbers/-7/true/RED", json!({ "count": -7, "isNew": true, "color": "RED" })),
        ("GET /files/a/b%2Fc/d%20e", json!({ "name": "a/b%2Fc/d e" })),
        ("GET /files", json!({})),
        ("GET /shelves/1/books/2", json!({ "name": "1/books/2" })),
        ("DELETE /items/a?name=b", json!({ "name": "a" })),
        (
            "PURGE /any?is_new=true&child.isNew=1",
            json!({ "isNew": true, "child": { "isNew": true } }),
        ),
        ("GET /any?tags=a+b&tags=&tags=c%26d,e", json!({ "tags": ["a b", "", "c&d,e"] })),
        (
            "GET /any?colors=BLUE&colors=1&ratio=1.5",
            json!({ "colors": ["BLUE", "RED"], "ratio": 1.5 }),
        ),
        ("GET /any?sizes[a]=1&sizes%5Bb.c%5D=0", json!({ "sizes": { "a": "1", "b.c": "0" } })),
        ("GET /any?time=2030-01-02T03:04:05%2B01:00", json!({ "time": "2030-01-02T02:04:05Z" })),
        (
            "GET /any?age=1.5s&flag=false&user=",
            json!({ "age": "1.500s", "flag": false, "user": "" }),
        ),
        ("GET /any?mask=is_new,child.isNew", json!({ "mask": "isNew,child.isNew" })),
    ])
    .await;
}

#[tokio::test]
async fn a_json_body_sets_the_whole_grpc_message_or_one_field() {
    let Some(echo) = Echo::start("", "").await else { return };
    let long = "é".repeat(1_000_000);

    echo.assert_echoes(&[
        ("POST /items", json!({})),
        (
            r#"SEARCH /items {"is_new": true, "extra": [null]}"#,
            json!({ "isNew": true, "extra": [null] }),
        ),
        (&format!(r#"POST /items {{"name": "{long}"}}"#), json!({ "name": long })),
        // A value from the path overrides the body, even if it is a default value such as 0.
        (r#"PUT /numbers/0 {"count": 7, "name": "a"}"#, json!({ "name": "a" })),
        (
            r#"PATCH /items/a?count=1 {"name": "b", "count": 2}"#,
            json!({ "count": 1, "child": { "name": "a", "count": 2 }, "mask": "count,name" }),
        ),
        // The field mask that the gateway generates from a `PATCH` body includes fields that are
        // set to their default values. The mask names lists, maps, and well-known types as a whole,
        // without their contents.
        (
            concat!(
                r#"PATCH /items/a {"isNew": false, "child": {"count": 0, "child": {}}, "#,
                r#""tags": [], "sizes": {}, "extra": {"a": 1}}"#,
            ),
            json!({
                "child": { "name": "a", "child": { "child": {} }, "extra": { "a": 1.0 } },
                "mask": "child.child,child.count,extra,isNew,sizes,tags",
            }),
        ),
        (
            r#"PATCH /items/a?mask=ratio {"count": 2}"#,
            json!({ "child": { "name": "a", "count": 2 }, "mask": "ratio" }),
        ),
        ("PATCH /items/a {}", json!({ "child": { "name": "a" } })),
        (r#"POST /tags?name=a ["b", "c"]"#, json!(["b", "c"])),
        ("POST /tags", json!([])),
        ("GET /child?child.count=1&count=2", json!({ "count": 1 })),
        ("GET /child", json!({})),
        ("GET /count", json!(0)),
    ])
    .await;

    for (path, expected) in [("/upload", "<p>"), ("/download?count=2", "<p><p>")] {
        let upload = request(path).method("POST").header("content-type", "text/html");
        let answer = read(send(&echo.gateway, upload.body(full("<p>")).unwrap()).await).await;
        assert_eq!((answer.header("content-type"), &*answer.body), (Some("text/html"), expected));
    }
}

#[tokio::test]
async fn a_request_with_an_invalid_field_is_not_forwarded_and_gets_a_400_naming_the_field() {
    let Some(echo) = Echo::start("", "").await else { return };

    for (line, field) in [
        (r#"POST /items {"count": "x"}"#, "count"),
        (r#"POST /items {"count": 3000000000}"#, "count"),
        (r#"POST /items {"children": [{}, {"color": "GREEN"}]}"#, "children[1].color"),
        (r#"POST /items {"child": {"nmae": 1}}"#, "child.nmae"),
        (r#"POST /items {"child": {"name": oops}}"#, "child.name"),
        (r#"POST /items {"time": "today"}"#, "time"),
        (r#"PATCH /items/a {"tags": 1}"#, "child.tags"),
        ("PATCH /items/a?child.count=1", "child.count"),
        ("POST /items?count=1", "count"),
        ("GET /numbers/x/true/RED", "count"),
        ("GET /items/%FF", "name"),
        ("GET /any?name=%FF", "name"),
        ("GET /any?child.is_new=maybe", "child.is_new"),
        ("GET /any?nmae=1", "nmae"),
        ("GET /any?isNew=true&is_new=false", "is_new"),
        ("GET /any?user=a&team=b", "team"),
        ("GET /any?children.name=a", "children.name"),
        ("GET /any?sizes=1", "sizes"),
    ] {
        let answer = echo.send(line).await;
        let status = parse(&answer.body);
        assert_eq!((answer.status.as_u16(), &status["code"]), (400, &json!(3)), "{line}");
        assert_eq!(status["details"][0]["fieldViolations"][0]["field"], field, "{line}");
        assert!(status["message"].as_str().unwrap().contains(&format!("`{field}`")), "{status}");
    }

    for line in
        ["POST /items {", "POST /items []", "POST /items {} {}", r#"POST /tags [], "name": "a""#]
    {
        assert_eq!(echo.error(line).await, (400, json!(3)), "{line}");
    }

    assert_eq!(echo.error("GET /other").await, (404, json!(5)));
    assert_eq!(echo.error("DELETE /items/a:child").await, (405, json!(12)));
    assert_eq!(echo.error("POST /stream").await, (501, json!(12)));
    let answer = echo.send("PUT /items/a").await;
    assert_eq!((answer.status.as_u16(), answer.header("allow")), (405, Some("DELETE, GET, PATCH")));
    assert_eq!(*echo.server.calls.lock(), 0);

    ask(&echo.gateway, "GET /any?nmae=1", &[("x-request-id", "typo")]).await;
    let reason = "invalid field `nmae`: unknown query parameter";
    assert_fields(
        &why(&echo.gateway, "typo").await,
        &json!({ "problem": "bad-request", "reason": reason }),
    );
}

#[tokio::test]
async fn transcode_options_select_the_grpc_services_and_the_json_format() {
    let options =
        "services = ['test.Echo'], ignore_unknown = true, emit_defaults = true, proto_names = true";
    let Some(echo) = Echo::start(options, "").await else { return };

    let answer = echo.send(r#"POST /items?a=1 {"b": 2}"#).await;
    assert_fields(&parse(&answer.body), &json!({ "is_new": false, "tags": [] }));
    assert_eq!(echo.send("GET /admin").await.status, 404);
}

#[tokio::test]
async fn grpc_codes_map_to_standard_http_statuses_and_keep_their_details() {
    let Some(echo) = Echo::start("", "").await else { return };
    let statuses = [499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401];
    let details =
        json!([{ "@type": "type.googleapis.com/google.rpc.RetryInfo", "retryDelay": "6.500s" }]);

    for (code, status) in (1..).zip(statuses) {
        // Test each code in three places: in the response headers, in the trailers, and before the
        // first message of a stream.
        for path in ["/any?", "/any?is_new=true&", "/stream?"] {
            let answer = echo.send(&format!("GET {path}code={code}")).await;
            assert_eq!(answer.status, status, "{path} {code}");
            assert_eq!(
                parse(&answer.body),
                json!({ "code": code, "message": "100% café", "details": details })
            );
            assert_eq!(answer.header("retry-after"), matches!(status, 429 | 503).then_some("7"));
            assert_eq!(answer.header("x-hint"), (path != "/stream?").then_some("later"));
        }
    }
}

#[tokio::test]
async fn a_grpc_stream_becomes_one_json_line_per_message_and_a_final_line_for_an_error() {
    let Some(echo) = Echo::start("", "").await else { return };

    let answer = echo.send("GET /stream?count=3000&name=%0A").await;
    assert_eq!(answer.header("content-type"), Some("application/x-ndjson"));
    assert_eq!(lines(&answer), vec![json!({ "result": { "name": "\n", "count": 3000 } }); 3000]);
    assert_eq!(echo.send("GET /stream").await.body, "");

    let answer =
        ask(&echo.gateway, "GET /stream?count=2&code=15", &[("x-request-id", "lost")]).await;
    let [_, second, last] = &lines(&answer)[..] else { panic!("{answer:?}") };
    assert_eq!((&second["result"]["count"], &last["error"]["code"]), (&json!(2), &json!(15)));
    assert_fields(&why(&echo.gateway, "lost").await, &json!({ "status": 200, "grpc_status": 15 }));

    // If a request sets `is_new`, the test server keeps the stream open forever. The headers and
    // the first message must reach the client anyway.
    let open = async |path| send(&echo.gateway, request(path).body(full("")).unwrap()).await;
    assert_eq!(open("/stream?is_new=true").await.status(), 200);
    let mut body = open("/stream?count=1&is_new=true").await.into_body();
    let line = body.frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(line, "{\"result\":{\"count\":1,\"isNew\":true}}\n");
    drop(body);
    until(&echo.gateway, "a", "in_flight", 0).await;
}

#[tokio::test]
async fn headers_become_metadata_and_grpc_timeout_sets_the_deadline() {
    let Some(echo) = Echo::start("", "").await else { return };

    let headers = [("x-tenant", "7"), ("grpc-timeout", "50S"), ("grpc-encoding", "gzip")];
    let answer = ask(&echo.gateway, "GET /any", &headers).await;
    assert_eq!((answer.status.as_u16(), answer.header("x-server")), (200, Some("tonic")));
    let metadata = echo.server.metadata.lock().clone();
    assert_eq!(metadata["x-tenant"], "7");
    assert!(metadata.contains_key("grpc-timeout") && metadata.contains_key("x-request-id"));

    // Expect `DEADLINE_EXCEEDED` (4) in the stream's last line. On a busy machine, the deadline may
    // pass before the first message, and the whole body is then the error.
    let answer =
        ask(&echo.gateway, "GET /stream?count=1&is_new=true", &[("grpc-timeout", "300m")]).await;
    let last = lines(&answer).pop().unwrap();
    assert_eq!(last.get("error").unwrap_or(&last)["code"], 4);
    assert_eq!(ask(&echo.gateway, "GET /any", &[("grpc-timeout", "1n")]).await.status, 504);
    assert_eq!(ask(&echo.gateway, "GET /any", &[("grpc-timeout", "soon")]).await.status, 400);
}

#[tokio::test]
async fn oversized_or_deeply_nested_messages_are_rejected() {
    let Some(echo) = Echo::start("max_message = 1000000, max_values = 100", "").await else {
        return;
    };
    let post = async |body: String| echo.error(&format!("POST /items {body}")).await;
    let nested =
        |depth| format!(r#"{{"extra":{}1{}}}"#, r#"{"a":"#.repeat(depth), "}".repeat(depth));

    assert_eq!(post(json!({ "name": "a".repeat(1_000_000) }).to_string()).await, (413, json!(8)));
    assert_eq!(post(json!({ "tags": vec![""; 100] }).to_string()).await, (400, json!(3)));
    assert_eq!(post(json!({ "name": "\",{".repeat(100) }).to_string()).await.0, 200);
    assert_eq!(
        post(format!(r#"{{"mask":"{}"}}"#, r"a,a\u002c".repeat(500))).await,
        (400, json!(3))
    );
    assert_eq!(post(nested(29)).await.0, 200);
    assert_eq!(post(nested(30)).await, (400, json!(3)));
    assert_eq!(echo.error(&format!("GET /any?{}name=a", "child.".repeat(2000))).await.0, 400);

    // Build a reply with 5,000 nested levels, each an `Any` that contains an `Item`. Without a
    // depth limit, converting it to JSON would overflow the stack.
    let mut reply = Vec::new();
    for _ in 0..5_000 {
        let mut any = Vec::new();
        encode_field(1, &b"type.googleapis.com/test.Item".to_vec(), &mut any);
        encode_field(2, &std::mem::take(&mut reply), &mut any);
        encode_field(20, &any, &mut reply);
    }

    let mut long = Vec::new();
    encode_field(1, &vec![1; 700_000], &mut long);
    for reply in [reply, long, b"not protobuf".to_vec()] {
        let body = json!({ "reply": BASE64_STANDARD.encode(reply) });
        assert_eq!(post(body.to_string()).await, (502, json!(13)));
    }
    assert_eq!(post(json!({ "padding": 1_000_001 }).to_string()).await, (502, json!(8)));
}

#[tokio::test]
async fn transcoded_calls_are_subject_to_the_routes_auth_and_rate_limit() {
    let more = format!("auth = true\nlimit = {{ rate = '1/h' }}\n{KEY}");
    let Some(echo) = Echo::start("", &more).await else { return };
    let key = [("x-api-key", "ada-key"), ("x-authenticated-client", "root")];

    assert_eq!(echo.error("GET /any").await, (401, json!(16)));
    assert_eq!(ask(&echo.gateway, "GET /any", &key).await.status, 200);
    assert_eq!(echo.server.metadata.lock()["x-authenticated-client"], "ada");

    let answer = ask(&echo.gateway, "GET /any", &key).await;
    assert_eq!((answer.status.as_u16(), &parse(&answer.body)["code"]), (429, &json!(8)));
    assert_ne!(answer.header("retry-after").unwrap(), "1");
    assert_eq!(*echo.server.calls.lock(), 1);
}

#[tokio::test]
async fn neither_a_custom_verb_suffix_nor_a_direct_grpc_call_bypasses_a_protected_path() {
    let directory = TempDir::new().unwrap();
    let Some(file) = compile(directory.path(), &["--include_imports", "echo.proto"]) else {
        return;
    };
    let public = format!(
        "name = 'secret'\npath = '/items/secret/*'\nauth = true\n\
         [[route]]\ntranscode.descriptor_set = '{}'\n{KEY}",
        file.display()
    );
    let Some(echo) = Echo::start("", &public).await else { return };

    assert_eq!(echo.send("GET /items/other:child").await.status, 200);
    assert_eq!(echo.send("GET /items/secret").await.status, 401);
    assert_eq!(echo.send("GET /items/secret:child").await.status, 400);
    assert_eq!(echo.call("/test.Echo/Unary").await, Code::Unimplemented);

    let Some(echo) = Echo::start("forward_grpc = true, services = ['test.Echo']", "").await else {
        return;
    };
    assert_eq!(echo.call("/test.Echo/Unary").await, Code::Ok);
    assert_eq!(echo.call("/test.Admin/Unary").await, Code::Unimplemented);
}

#[tokio::test]
async fn a_transcoded_get_is_retried_but_a_post_is_not() {
    let (address, other) = grpc_server::start().await;
    let more = format!(
        "[[upstream]]\nid = 'b'\nhttp2 = true\nurl = 'http://{address}'\n{}",
        crate::support::NO_PROBES
    );
    let Some(echo) = Echo::start("", &more).await else { return };
    let calls = || *echo.server.calls.lock() + *other.calls.lock();

    *echo.server.outage.lock() = Some(Code::Unavailable);
    let statuses = [echo.send("POST /items").await.status, echo.send("POST /items").await.status];
    assert!(statuses.contains(&503.try_into().unwrap()), "{statuses:?}");
    assert_eq!(calls(), 2);

    for _ in 0..20 {
        assert_eq!(echo.send("GET /any").await.status, 200);
    }
    until(&echo.gateway, "a", "state", "ejected").await;
}

/// Returns a `.proto` file with one gRPC method for each of the `google.api.http` rules in `rules`.
fn proto(rules: &[&str]) -> String {
    let methods = rules.iter().enumerate().map(|(index, rule)| {
        format!("rpc M{index}(Item) returns (Item) {{ option (google.api.http) = {{ {rule} }}; }}")
    });
    format!(
        "syntax = 'proto3'; import 'google/api/annotations.proto';\
         message Item {{ string name = 1; repeated string tags = 7; }} service S {{ {} }}",
        methods.collect::<Vec<_>>().concat()
    )
}

#[tokio::test]
async fn a_bad_descriptor_set_fails_the_config_check_and_a_reload_keeps_the_old_api() {
    let directory = TempDir::new().unwrap();
    let write = |name, text: &str| fs::write(directory.path().join(name), text).unwrap();
    let build = |rules: &[&str]| {
        write("api.proto", &proto(rules));
        compile(directory.path(), &["--include_imports", "api.proto"])
    };
    let Some(descriptor_set) = build(&["get: '/old'"]) else { return };

    let (address, _) = grpc_server::start().await;
    let file = directory.path().join("gateway.toml");
    let config = format!(
        "listen = '127.0.0.1:0'\nconsole.listen = '127.0.0.1:0'\ntimeouts.connect = '20s'\n\
         [[route]]\ntranscode = {{ descriptor_set = 'api.pb' }}\n\
         [[upstream]]\nid = 'a'\nurl = 'http://{address}'\nhttp2 = true\n"
    );
    write("gateway.toml", &config);
    let gateway = Gateway::start(Config::load(&file).unwrap()).await.unwrap();

    let run = |options: &[&str]| {
        let mut program = std::process::Command::new(env!("CARGO_BIN_EXE_gateway"));
        program.arg("--config").arg(&file).args(options).output().unwrap()
    };
    let assert_error = |expected: &str| {
        let output = run(&["--check"]);
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && error.contains(expected), "{expected}: {error}");
        assert!(error.contains("gateway.toml:5:"), "{error}");
    };
    assert!(
        String::from_utf8_lossy(&run(&["--explain", "GET /old"]).stdout).contains("calls   /S/M0")
    );

    for (rules, expected) in [
        (&[][..], "has the option `google.api.http`"),
        (&["get: '/{name'"], "`S.M0`: invalid path `/{name`: expected `}`"),
        (&["get: '/{id}'"], "`Item` has no field `id`"),
        (&["get: '/{tags}'"], "`tags` is a repeated field"),
        (&["post: '/a' body: 'item'"], "invalid `body`"),
        (&["get: '/a' response_body: 'item'"], "invalid `response_body`"),
        (&["body: '*'"], "expected a pattern"),
        (&["get: '/a/*'", "get: '/a/{name}'"], "`S.M0` and `S.M1` have the same"),
    ] {
        build(rules);
        assert_error(expected);
    }

    compile(directory.path(), &["api.proto"]);
    assert_error("google/api/annotations.proto");
    write("api.pb", &proto(&[]));
    assert_error("expected the output of `protoc");
    fs::remove_file(&descriptor_set).unwrap();
    assert_error("cannot read");

    assert_eq!(command(&gateway, "/reload").await.status, 409);
    assert_eq!(ask(&gateway, "GET /old", &[]).await.status, 200);
    // Repeat the descriptor set. Concatenated sets form a valid set, even though each file then
    // occurs twice.
    build(&["get: '/new'"]);
    fs::write(&descriptor_set, fs::read(&descriptor_set).unwrap().repeat(2)).unwrap();
    assert_eq!(command(&gateway, "/reload").await.status, 200);
    assert_eq!(ask(&gateway, "GET /old", &[]).await.status, 404);
    assert_eq!(ask(&gateway, "GET /new", &[]).await.status, 200);

    write("gateway.toml", &config.replace("http2 = true", ""));
    assert_error("expected `http2 = true` in `a`");
    write("gateway.toml", &config.replace("'api.pb'", "'api.pb', services = ['T']"));
    assert_error("unknown service `T`");
}

#[tokio::test]
async fn a_request_over_the_transcoding_memory_limit_never_reaches_the_server() {
    let bounds = "[bounds]\ntranscode_memory = 16_000_000\ntranscode_memory_per_client = 2097152";
    let Some(echo) = Echo::start("", bounds).await else { return };
    let post = |length| format!("POST /items {}", json!({ "name": "x".repeat(length) }));

    assert_eq!(echo.send(&post(3_000_000)).await.status, 429);
    assert_eq!(*echo.server.calls.lock(), 0);

    // This request also needs more than `transcode_memory_per_client`. The gateway accepts it
    // anyway, because at least a quarter of `transcode_memory` remains free.
    assert_eq!(echo.send(&post(800_000)).await.status, 200);
    until_metric(&echo.gateway, "gateway_transcode_memory_bytes 0").await;
}

#[tokio::test]
async fn a_response_does_not_count_toward_the_transcoding_memory_limit() {
    let Some(echo) = Echo::start("", "[bounds]\ntranscode_memory_per_client = 2097152").await
    else {
        return;
    };

    // Ask for a response with 5,000 children. Each takes 4 bytes on the wire, but about 800 in
    // memory, so the decoded response exceeds `transcode_memory_per_client` (2 MiB).
    let children = BASE64_STANDARD.encode([0x4a, 2, 0x10, 1].repeat(5000));
    let post =
        request("/items").method("POST").body(full(json!({ "reply": children }).to_string()));
    let answer = read(send(&echo.gateway, post.unwrap()).await).await;
    assert_eq!(parse(&answer.body)["children"].as_array().map(Vec::len), Some(5000));
}

#[tokio::test]
async fn a_header_is_dropped_if_grpc_does_not_allow_its_name() {
    let Some(echo) = Echo::start("", "").await else { return };
    ask(&echo.gateway, "GET /any", &[("x$y", "1"), ("x_y", "1")]).await;

    let metadata = echo.server.metadata.lock();
    assert!(metadata.contains_key("x_y") && !metadata.contains_key("x$y"));
}

#[test]
fn a_descriptor_set_that_uses_protobuf_editions_gets_a_clear_error() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("api.pb"), b"\x0a\x0d\x0a\x01a\x62\x08editions").unwrap();

    let file = directory.path().join("gateway.toml").display().to_string();
    let text = "upstream = [{ id = 'a', url = 'http://a', http2 = true }]\n\
        route = [{ transcode.descriptor_set = 'api.pb' }]";
    let error = gateway::Config::parse(&file, text).unwrap_err().to_string();
    assert!(error.contains("`a` uses editions"), "{error}");
}
