//! Rules in configuration files.
use voussoir_tower::{Rule, RuleOrder, RuleSet};

/// Returns the example in the documentation of the module.
fn documented() -> String {
    let page = include_str!("../../../src/server/rules/set.rs").lines();
    let toml = page.skip_while(|line| *line != "/// ```toml").skip(1);
    let lines: Vec<_> = toml
        .take_while(|line| *line != "/// ```")
        .map(|line| line.trim_start_matches("///"))
        .collect();
    lines.join("\n")
}

fn documented_set() -> RuleSet {
    let rule = |name: &str, limit: &str, key: &str| {
        Rule::new(name, limit.parse().expect(limit), key.parse().expect(key))
    };
    let login = rule("login", "5/min burst 10", "client").method("POST");
    let login = login.path("/login".parse().expect("a pattern"));
    let free = rule("free tenants", "1000/h", "attribute:tenant+segment:project")
        .path("/projects/{project}/*".parse().expect("a pattern"))
        .header("x-plan", "free")
        .attribute("region", "eu")
        .refuse_without_key()
        .shadow(true);
    RuleSet::new(RuleOrder::FirstMatch, [login, free]).expect("valid")
}

#[test]
fn the_documented_configuration_is_read() {
    assert_eq!(toml::from_str::<RuleSet>(&documented()).expect("documented"), documented_set());
}

#[test]
fn sets_are_read_back_from_toml_and_json() {
    let set = documented_set();
    let text = toml::to_string(&set).expect("TOML");
    assert_eq!(toml::from_str::<RuleSet>(&text).expect(&text), set);
    let text = serde_json::to_string(&set).expect("JSON");
    assert_eq!(serde_json::from_str::<RuleSet>(&text).expect(&text), set);
}

#[test]
fn the_order_is_optional() {
    let set: RuleSet = toml::from_str("rules = []").expect("no rules");
    assert_eq!(Ok(set), RuleSet::new(RuleOrder::FirstMatch, []));
    let set: RuleSet = toml::from_str("order = \"all_match\"\nrules = []").expect("no rules");
    assert_eq!(Ok(set), RuleSet::new(RuleOrder::AllMatch, []));
}

#[test]
fn errors_name_the_field_and_what_is_expected() {
    let rule = |more: &str| format!("[[rules]]\nname = \"a\"\n{more}");
    let valid = "limit = \"1/s\"\nkey = \"all\"\n";
    for (text, parts) in [
        (
            "order = \"best\"\nrules = []".to_owned(),
            &["`best`", "`first_match`", "`all_match`"][..],
        ),
        ("rule = []".to_owned(), &["unknown field `rule`", "`order`", "`rules`"]),
        (rule("key = \"all\""), &["missing field `limit`"]),
        (rule("limit = \"1/s\""), &["missing field `key`"]),
        (
            rule(&format!("{valid}metods = [\"GET\"]")),
            &["unknown field `metods`", "`methods`", "`path`"],
        ),
        (
            rule("limit = \"1/fortnight\"\nkey = \"all\""),
            &["invalid period `fortnight` at column 3", "expected s, min"],
        ),
        (
            rule("limit = \"1/s\"\nkey = \"hedaer:x\""),
            &["`hedaer:x`", "expected all", "header:NAME"],
        ),
        (
            rule(&format!("{valid}path = \"login\"")),
            &["invalid path `login` at column 1: expected a path such as"],
        ),
        (rule(&format!("{valid}missing = \"no\"")), &["`no`", "`share`", "`refuse`", "`skip`"]),
        (
            rule(&format!("{valid}{}{valid}", rule(""))),
            &["invalid name \"a\" in rule `a`: expected unique names"],
        ),
    ] {
        let error = toml::from_str::<RuleSet>(&text).unwrap_err().to_string();
        for part in parts {
            assert!(error.contains(part), "{text}\n{error}");
        }
    }
}
