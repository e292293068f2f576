//! A variable that had a value is never emptied silently.

use std::collections::BTreeMap;
use thermidor_model::State;
use thermidor_model::spec::{HomeSpec, UsedVariables};
use thermidor_yaml::{
    Difference, FormerDeclaration, difference, guard_variables, no_files, parse_with_variables,
};

const HOME: &str = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\napps: { wiki: ./wiki }\n\
                    services: { notes: { image: n, environment: { SITE: $SITE } } }";
const COMPOSE: &str = r#"
services:
  a:
    image: x
    env_file: [ a.env, { path: b.env, required: false } ]
    command: "serve $${LITERAL} --pass=${DB_PASSWORD}"
    environment: { TITLE: "the $TITLE", PORT: "${PORT:-80}", KEY: "${API_KEY:-none}", NEVER: $NEVER, SALT: }
"#;
const ALL: [&str; 7] =
    ["DB_PASSWORD=hunter2", "SALT=s", "TITLE=wiki", "PORT=81", "API_KEY=k", "OWN=1", "SITE=s"];

/// Reads the home with `changed` instead of the line of that variable. A name alone leaves it out.
fn read(changed: &str) -> (HomeSpec, UsedVariables) {
    let name = changed.split('=').next().unwrap();
    let mut lines: Vec<&str> =
        ALL.into_iter().filter(|line| !line.starts_with(&format!("{name}="))).collect();
    if changed.contains('=') {
        lines.push(changed);
    }

    let with = |is_own: bool| {
        lines.iter().filter(|line| line.starts_with("OWN") == is_own).map(|l| format!("{l}\n")).collect()
    };
    let files = |path: &str| match path {
        "wiki/compose.yaml" => Ok(COMPOSE.to_string()),
        "wiki/.env" => Ok(with(false)),
        "wiki/a.env" => Ok(with(true)),
        "wiki/b.env" if changed == "b.env=" => Ok(String::new()),
        "wiki/b.env" if changed != "b.env" => Ok("MAIL_TOKEN=t".to_string()),
        _ => no_files(path),
    };
    let site = lines.iter().filter_map(|line| line.strip_prefix("SITE="));
    let env: BTreeMap<String, String> = site.map(|site| ("SITE".into(), site.into())).collect();

    let read = parse_with_variables(HOME, "home.yaml", &env, &files);
    let (spec, _, used) = read.unwrap_or_else(|errors| panic!("{}", errors.render(false)));
    (spec, used)
}

fn guarded(changed: &str, knows_variables: bool) -> (Difference, Vec<String>) {
    let (old, before) = read("");
    let (new, now) = read(changed);
    let mut plan = difference(Some(&old), &new, &State::default());
    let former = FormerDeclaration { spec: &old, variables: knows_variables.then_some(&before) };
    let warnings = guard_variables(Some(&former), &new, &now, &mut plan);
    (plan, warnings)
}

#[test]
fn a_password_that_has_never_had_a_value_is_refused_only_where_it_is_new() {
    let (spec, lacking) = read("DB_PASSWORD");
    let refusals = |former: Option<&FormerDeclaration<'_>>, now: &UsedVariables| {
        let mut plan = Difference::default();
        guard_variables(former, &spec, now, &mut plan);
        plan.refusals
    };

    let [refusal] = &refusals(None, &lacking)[..] else { panic!("only the password is refused") };
    assert!(refusal.starts_with("the variable DB_PASSWORD of wiki is not set"), "{refusal}");
    assert!(refusals(None, &read("DB_PASSWORD=").1).is_empty(), "it is meant to be empty");

    let mut of_two_apps = lacking.clone();
    of_two_apps.insert("blog".into(), lacking["wiki"].clone());
    assert_eq!(refusals(None, &of_two_apps).len(), 2, "each app has a variable of that name");

    let none = UsedVariables::new();
    for (variables, count) in [(Some(&lacking), 0), (None, 0), (Some(&none), 1)] {
        let former = FormerDeclaration { spec: &spec, variables };
        assert_eq!(refusals(Some(&former), &lacking).len(), count, "{variables:?}");
    }
}

#[test]
fn a_missing_password_is_refused_also_within_a_text_with_a_default_or_passed_on() {
    for name in ["DB_PASSWORD", "API_KEY", "SALT"] {
        let (plan, _) = guarded(name, true);
        let [refusal] = &plan.refusals[..] else { panic!("{plan:?}") };
        assert!(refusal.starts_with(&format!("the variable {name} of wiki had a value")), "{refusal}");
        assert!(refusal.contains("home-yaml --to") && refusal.contains(&format!("`{name}=`")), "{refusal}");
    }
}

#[test]
fn so_is_one_whose_optional_env_file_is_missing_but_not_one_whose_file_is_empty() {
    for knows_variables in [true, false] {
        let (plan, _) = guarded("b.env", knows_variables);
        let [refusal] = &plan.refusals[..] else { panic!("{plan:?}") };
        let start = "the variable MAIL_TOKEN of wiki had a value, and wiki/b.env is missing now";
        assert!(refusal.starts_with(start), "{refusal}");
    }
    assert_eq!(guarded("b.env=", true).0.refusals, [""; 0]);
}

#[test]
fn any_other_missing_variable_is_shown_and_stops_no_script() {
    for (name, what) in [("TITLE", "apps.wiki.${TITLE}"), ("SITE", "${SITE}")] {
        let (plan, warnings) = guarded(name, true);
        assert!(!plan.removes_or_loses() && plan.refusals.is_empty(), "{plan:?}");
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(warning.starts_with(&format!("the variable {name} of ")), "{warning}");
        let line = format!("~ {what}  (it had a value and is not set now, so it becomes empty)");
        assert_eq!(plan.changes.last().unwrap().to_string(), line);
    }
}

#[test]
fn what_was_emptied_on_purpose_or_has_a_default_is_a_warning() {
    let cases = [
        ("DB_PASSWORD=", "the variable DB_PASSWORD of wiki had a value and becomes empty"),
        ("PORT", "the variable PORT of wiki had a value and is not set now, so its default counts"),
        ("OWN=", "`wiki.a.environment.OWN` had a value and becomes empty"),
    ];
    for (changed, warning) in cases {
        let (plan, warnings) = guarded(changed, true);
        assert!(!plan.removes_or_loses() && plan.refusals.is_empty(), "{plan:?}");
        assert_eq!(warnings, [warning]);
    }
}

#[test]
fn another_value_is_no_loss_although_a_variable_was_never_set() {
    for knows_variables in [true, false] {
        let (plan, warnings) = guarded("DB_PASSWORD=other", knows_variables);
        assert_eq!((plan.changes.len(), plan.removes_or_loses(), warnings.len()), (1, false, 0), "{plan:?}");
    }
}

#[test]
fn a_home_that_an_earlier_version_has_declared_is_asked_too() {
    let (plan, _) = guarded("DB_PASSWORD", false);
    let line =
        "~ apps.wiki.${DB_PASSWORD}  (it may have had a value and is not set now, so it becomes empty)";
    assert!(plan.removes_or_loses() && plan.to_string().contains(line), "{plan}");
}

#[test]
fn a_password_is_also_known_by_its_url_and_when_it_was_spelled_out_before() {
    let refusals = |before: (&str, &str), after: &str| {
        let read = |(environment, dotenv): (&str, &str)| {
            let files = |path: &str| match path {
                "wiki/compose.yaml" => {
                    Ok(format!("services: {{ a: {{ image: x, environment: {{ {environment} }} }} }}"))
                }
                "wiki/.env" => Ok(dotenv.to_string()),
                _ => no_files(path),
            };
            parse_with_variables(HOME, "home.yaml", &BTreeMap::new(), &files).unwrap()
        };

        let (old, _, before) = read(before);
        let (new, _, now) = read((after, ""));
        let mut plan = difference(Some(&old), &new, &State::default());
        guard_variables(
            Some(&FormerDeclaration { spec: &old, variables: Some(&before) }),
            &new,
            &now,
            &mut plan,
        );
        plan.refusals.len()
    };

    assert_eq!(refusals(("DB_PASSWORD: hunter2", ""), "DB_PASSWORD: $DB_PASSWORD"), 1);
    assert_eq!(refusals(("DB_PASSWORD: hunter2", ""), "DB_PASSWORD: $OTHER"), 1);
    assert_eq!(refusals(("URL: $URL", "URL=pg://me:hunter2@db"), "URL: $URL"), 1);
    assert_eq!(refusals(("DB_PASSWORD: hunter2", ""), "DB_PASSWORD: ''"), 0);
    assert_eq!(refusals(("TITLE: wiki", ""), "TITLE: $TITLE"), 0);
}
