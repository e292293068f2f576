//! The to-do for apps that the home ran before their caveats had to be accepted.

use thermidor_model::spec::{Caveat, HomeSpec};
use thermidor_model::{Problem, ProblemCode};

/// Returns the to-do for the first such caveat. The others follow once that one is dealt with.
pub(super) fn unaccepted_caveat(spec: &HomeSpec) -> Option<Problem> {
    let mut apps = spec.services.iter().filter_map(|(name, service)| Some((name, service.app.as_ref()?)));
    let (name, caveat) = apps.find_map(|(name, app)| Some((name, *app.caveats.first()?)))?;

    let what = match caveat {
        Caveat::NoVpn => "bypasses any VPN on its external network",
        Caveat::NoMiddlewares => "has a site without the middlewares of its Traefik labels, such as a login",
        Caveat::OwnCopies => "has its own copy of a file, folder or volume that another app mounts too",
        Caveat::FixedEnvFile => "can write to its `env_file`, but does not get the variables that it writes",
        Caveat::EmptyFolders => "has started with an empty folder that may be a mount point",
    };
    let hint = format!(
        "`thermidor apply` says how to change that; to keep it, add `accept: [ {} ]` to its entry with `thermidor edit`",
        caveat.as_str()
    );
    Some(Problem::new(ProblemCode::AppCaveat, format!("{name} {what}")).with_hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::AppSpec;
    use thermidor_model::testing::home_with_app;

    #[test]
    fn an_app_with_a_caveat_is_named_with_the_line_that_accepts_it() {
        assert!(unaccepted_caveat(&home_with_app("wiki", AppSpec::default())).is_none());

        let app = AppSpec { caveats: [Caveat::OwnCopies].into(), ..AppSpec::default() };
        let problem = unaccepted_caveat(&home_with_app("wiki", app)).unwrap();
        assert!(problem.text.starts_with("wiki has its own copy"), "{problem:?}");
        assert!(problem.hint.unwrap().contains("`accept: [ own-copies ]`"));
    }
}
