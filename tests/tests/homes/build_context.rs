//! A service with `build:` is applied while one radiator has no power. Its build context is not in the log, so that
//! radiator has to fetch it. Then a build fails.

use std::path::Path;
use thermidor_lab::home::Status;
use thermidor_tests::homes::three_radiators::RecordHome;

const WEB: &str = "  web:\n    build: site\n    stop_grace_period: 1s\n    place: { only: [ ballon ] }\n";
const DOCKERFILE: &str = "FROM thermidor/record:1\nCOPY page /page\nCMD [\"sleep\", \"infinity\"]\n";

#[test]
fn a_radiator_that_was_off_during_apply_fetches_the_context_and_builds() {
    let home = RecordHome::form("build-context").unwrap();
    let site = home.radiator("salon").unwrap().dir().join("site");
    std::fs::create_dir(&site).unwrap();
    std::fs::write(site.join("Dockerfile"), DOCKERFILE).unwrap();
    std::fs::write(site.join("page"), "warm ".repeat(100_000)).unwrap();

    let ballon = home.radiator("ballon").unwrap();
    ballon.power_off().unwrap();
    let is_led = |leader: &str| leader != "ballon";
    home.home.wait(60, "a leader", |s| s.quorum && s.leader.as_deref().is_some_and(is_led)).unwrap();
    home.declare(WEB).unwrap();
    let files = |name: &str| {
        let folder = home.radiator(name).unwrap().paths().unwrap().data.join("contexts");
        std::fs::read_dir(folder).unwrap().count()
    };
    assert_eq!([files("salon"), files("bureau")], [1, 1]);

    ballon.power_on().unwrap();
    home.home.wait(180, "web to be built and to run", |s| s.runs_on("web") == Some("ballon")).unwrap();
    assert_eq!(files("ballon"), 1);
    a_failed_build_is_told_while_it_is_tried_again(&home, &site);
}

fn a_failed_build_is_told_while_it_is_tried_again(home: &RecordHome, site: &Path) {
    std::fs::write(site.join("Dockerfile"), "FROM thermidor/record:1\nRUN sleep 3; exit 7\n").unwrap();
    home.declare(&WEB.replace("web:", "broken:")).unwrap();
    let tells = |s: &Status| {
        let again = "built again (the last try failed: can't pull or build the image";
        s.service("broken").is_some_and(|service| service.reason.contains(again))
    };
    home.home.wait(180, "the second build to tell why the first one failed", tells).unwrap();
}
