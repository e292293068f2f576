//! A service with `build:` is applied while one radiator has no power. Its build context is not in the log, so that
//! radiator has to fetch it. Then a build fails. In another home, `apply --pull` changes a pulled image.

use std::path::Path;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::home_images;
use thermidor_tests::homes::three_radiators::RecordHome;
use thermidor_tests::image_registry::{IMAGE, ImageRegistry};

const WEB: &str = "  web:\n    build: site\n    stop_grace_period: 1s\n    place: { only: [ ballon ] }\n";
const DOCKERFILE: &str = "FROM thermidor/record:1\nCOPY page /page\nCMD [\"sleep\", \"infinity\"]\n";

#[test]
fn a_radiator_that_was_off_during_apply_fetches_the_context_and_builds() {
    let home = RecordHome::form_patient("build-context").unwrap();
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

    let reports_failure = |s: &Status| {
        let again = "built again (the last try failed: can't pull or build the image";
        s.service("broken").is_some_and(|service| service.reason.contains(again))
    };
    home.home.wait(180, "the second build to tell why the first one failed", reports_failure).unwrap();
}

#[test]
fn apply_pull_changes_every_radiator_to_the_newer_image() {
    let names = ["salon", "bureau"];
    let home = Home::new(thermidor_tests::lab("pull", &names, &home_images()).unwrap(), "salon");
    let registry = ImageRegistry::default();
    for radiator in home.lab.radiators() {
        registry.serve(radiator).unwrap();
    }

    // One container runs, and the other one is ready to.
    let wait_for_edition = |edition: &str| {
        let wanted = [format!("{edition} false"), format!("{edition} true")];
        let inspect =
            ["inspect", "-f", "{{.Config.Labels.edition}} {{.State.Running}}", "thermidor.maison.probe"];
        let shown = |name: &str| {
            let output = home.lab.radiator(name).unwrap().run("docker", &inspect);
            output.map_or_else(|e| e.to_string(), |output| output.trim().to_owned())
        };
        let waited = until(Duration::from_secs(90), &format!("edition {edition} everywhere"), || {
            std::thread::sleep(Duration::from_millis(200));
            let mut all = names.map(shown);
            all.sort();
            Ok((all == wanted).then_some(()))
        });
        assert!(waited.is_ok(), "{waited:?}: {:?}, {:?}", names.map(shown), home.status());
    };

    registry.publish("1").unwrap();
    home.form().unwrap();
    let radiators = names.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
    let probe = format!("  probe:\n    image: {IMAGE}\n    stop_grace_period: 1s\n");
    home.apply(&format!("home: maison\nradiators:\n{radiators}services:\n{probe}")).unwrap();
    wait_for_edition("1");

    registry.publish("2").unwrap();
    home.run_here(&["apply", "--pull"]).unwrap();
    wait_for_edition("2");
}
