//! A home of unlike machines. salon has this computer's Docker with the classic image store. bureau and cave have the
//! newest Docker of Debian with containerd's store. The images come from Debian's own registry program.

use anyhow::{Result, ensure};
use std::process::{Child, Stdio};
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::{BASE, record};
use thermidor_lab::{Lab, Radiator};
use thermidor_tests::homes::apps::{eventually, in_part, move_app, write_project_file};
use thermidor_tests::programs::pinned_program;

const NEWER: [&str; 2] = ["bureau", "cave"];
const NOTES: &str = "127.0.0.1:5000/notes";
const ANY_MAY_FAIL: &str = "The home survives the loss of any one radiator";

/// A registry on a radiator's loopback address, where engines ask for no TLS. All share one folder.
struct Registry(Child);

impl Registry {
    fn start(home: &Home, radiator: &Radiator) -> Result<Self> {
        let config = home.lab.dir().join("registry.yml");
        let folder = home.lab.dir().join("registry");
        let storage = format!("storage: {{ filesystem: {{ rootdirectory: {} }} }}", folder.display());
        if !config.exists() {
            std::fs::write(
                &config,
                format!("version: 0.1\n{storage}\nhttp: {{ addr: \"127.0.0.1:5000\" }}\n"),
            )?;
        }

        let mut command = radiator.command(&pinned_program("docker-registry")?.to_string_lossy())?;
        Ok(Self(command.arg("serve").arg(config).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

fn shell(home: &Home, radiator: &str, script: &str) -> Result<String> {
    // The newer engine refuses the API of an old command line.
    let version = if NEWER.contains(&radiator) { "DOCKER_API_VERSION=1.44" } else { "" };
    let script = format!("export DOCKER_BUILDKIT=0 {version}; cd {}; {script}", home.lab.dir().display());
    Ok(home.lab.radiator(radiator)?.run("sh", &["-ec", &script])?)
}

fn declare(home: &Home, rest: &str) -> Result<()> {
    let radiators =
        ["salon", "bureau", "cave"].map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n"));
    let address = home.lab.floating();
    let yaml = format!("home: maison\naddress: {address}/24\nradiators:\n{}{rest}", radiators.concat());
    // An image that only some radiators can run is to stay.
    home.apply_with(&yaml, &["--no-snapshot"])
}

fn service(image: &str, more: &str) -> String {
    format!(
        "services:\n  mine: {{ image: \"{image}\", command: [ sleep, infinity ], stop_grace_period: 1s{more} }}\n"
    )
}

fn wait_for_status(home: &Home, text: &str) -> Result<String> {
    eventually(&format!("status to say `{text}`"), || {
        let screen = String::from_utf8(home.lab.radiator("salon")?.thermidor(&["status"], 60)?.stdout)?;
        ensure!(screen.split_whitespace().collect::<Vec<_>>().join(" ").contains(text), "{screen}");
        Ok(screen)
    })
}

#[test]
fn a_home_of_both_image_stores_shares_its_images_and_counts_only_standbys_that_can_run_them() -> Result<()> {
    let name = format!("mixed-engines-{}", std::process::id());
    let mut lab = Lab::new(&name, &["salon"], thermidor_tests::options(&[record()])?)?;
    let dockerd = pinned_program("dockerd-newest")?;
    for name in NEWER {
        lab.add_with_newer_engine(name, dockerd.ancestors().nth(2).unwrap())?;
    }
    let home = Home::new(lab, "salon");
    home.form_with(&["--slow=3"])?;

    let start = |radiator| Registry::start(&home, radiator);
    let _registries = home.lab.radiators().iter().map(start).collect::<Result<Vec<_>>>()?;
    ensure!(shell(&home, "bureau", "docker info")?.contains("io.containerd.snapshotter"));

    one_image_in_two_stores_is_no_problem(&home)?;
    an_image_whose_base_was_unpacked_before_runs_and_is_updated(&home)?;
    an_image_that_only_has_a_wrong_label_runs(&home)?;
    an_image_of_another_processor_makes_no_standby(&home)?;

    home.lab.radiator("cave")?.run("nft", &["flush ruleset"])?;
    wait_for_status(&home, "cave: containers can't reach the internet").map(drop)
}

fn one_image_in_two_stores_is_no_problem(home: &Home) -> Result<()> {
    let pack = format!(
        "docker run --rm {BASE} sh -c 'tar -ch --hard-dereference /bin/sh /bin/sleep /bin/cat /bin/sync \
         $(ldd /bin/sh | grep -o \"/[^ ]*\")' >small.tar; docker import small.tar mine:1; docker save mine:1 >mine.tar"
    );
    shell(home, "salon", &pack)?;
    NEWER.iter().try_for_each(|name| shell(home, name, "docker load <mine.tar").map(drop))?;

    let id = |name| shell(home, name, "docker images --quiet mine:1");
    ensure!(id("salon")? != id("bureau")?);
    declare(home, &service("mine:1", ""))?;
    eventually("a container on each radiator", || {
        let find = "docker inspect thermidor.maison.mine";
        home.lab.radiators().iter().try_for_each(|radiator| shell(home, radiator.name(), find).map(drop))
    })?;

    std::thread::sleep(std::time::Duration::from_secs(5));
    wait_for_status(home, ANY_MAY_FAIL).map(drop)
}

/// containerd downloads no layer that it has unpacked already. Docker 28 then can neither describe nor export the
/// image.
fn an_image_whose_base_was_unpacked_before_runs_and_is_updated(home: &Home) -> Result<()> {
    let publish = |edition: u8| {
        let dockerfile = format!("FROM mine:1\nRUN echo {edition} >/edition\nVOLUME /notes");
        let script = format!(
            "echo '{dockerfile}' | docker build -t {NOTES} -; docker push {NOTES}; docker rmi {NOTES}"
        );
        shell(home, "salon", &script)?;
        shell(home, "bureau", &format!("docker pull {NOTES}"))
    };

    publish(1)?;
    let part = format!("{{ image: \"{NOTES}\", command: [ sleep, infinity ], stop_grace_period: 1s }}");
    write_project_file(home, "notes/compose.yaml", &format!("services:\n  web: {part}\n"))?;
    declare(
        home,
        &format!("{}apps:\n  notes: {{ compose: ./apps/notes, size: 64m }}\n", service("mine:1", "")),
    )?;

    let docker_exec =
        |script: &str| shell(home, "bureau", &format!("docker exec thermidor.maison.notes.web {script}"));
    move_app(home, "notes", "bureau")?;
    docker_exec("sh -c 'echo kept >/notes/first; sync /notes/first /notes; echo own >/etc/own'")?;

    publish(2)?;
    let updated =
        home.lab.radiator("salon")?.thermidor(&["update", "notes", "--yes", "--wait", "5s"], 600)?;
    ensure!(updated.status.success(), "{updated:?}");

    let data = home.lab.radiator("bureau")?.paths()?.data;
    let set_aside = format!("cat {}/layers/set-aside/notes/*/files/etc/own", data.display());
    assert_eq!(shell(home, "bureau", &set_aside)?.trim(), "own", "the update has replaced its container");

    move_app(home, "notes", "salon")?;
    assert_eq!(
        in_part(home, "notes", "web", "cat /edition /notes/first")?,
        "2\nkept",
        "the image's volume is replicated"
    );
    Ok(())
}

/// Gives bureau a usual image with this name. The others get one of these files that is labelled for another
/// processor.
fn load_with_another_label(home: &Home, image: &str, files: &str) -> Result<()> {
    shell(home, "bureau", &format!("docker import small.tar {image}"))?;
    // Debian 12's Docker can't import for another platform.
    let relabel = format!(
        "docker import {files} {image}; rm -rf other; mkdir other; cd other; docker save {image} | tar -x; \
         sed -i -E 's/\"architecture\":\"[a-z0-9]+\"/\"architecture\":\"mips64le\"/' \
         $(grep -oE '\"Config\":\"[^\"]+' manifest.json | cut -c11-); rm -f index.json oci-layout repositories"
    );
    shell(home, "salon", &relabel)?;
    ["salon", "cave"].iter().try_for_each(|name| shell(home, name, "tar -cC other . | docker load").map(drop))
}

fn an_image_that_only_has_a_wrong_label_runs(home: &Home) -> Result<()> {
    let pack = "mkdir files; tar -xf small.tar -C files; mv files/bin/sh files/dash; ln -s ../dash files/bin/sh; \
                tar -cf small.tar -C files .";
    shell(home, "salon", pack)?;
    load_with_another_label(home, "mine:mislabelled", "small.tar")?;
    declare(home, &service("mine:mislabelled", ""))?;
    for name in ["cave", "salon"] {
        eventually("the service to run with the new image", || {
            home.run_here(&["move", "mine", name])?;
            shell(home, name, "docker exec thermidor.maison.mine /dash -c :")
        })?;
    }
    Ok(())
}

fn an_image_of_another_processor_makes_no_standby(home: &Home) -> Result<()> {
    // Byte 18 of a program names its processor.
    let pack = r"for program in dash bin/sleep; do printf '\010' | dd of=files/$program bs=1 seek=18 conv=notrunc; done
                 tar -cf mips.tar -C files .";
    shell(home, "salon", pack)?;
    load_with_another_label(home, "mine:2", "mips.tar")?;
    declare(home, &service("mine:2", ""))?;

    let runs_on_bureau = |s: &Status| s.runs_on("mine") == Some("bureau");
    wait_for_status(home, "the image mine:2 is for mips64le")?;
    // Where the service runs, it goes on with its previous image until it is moved.
    eventually("the service to run where it can", || home.run_here(&["move", "mine", "bureau"]))?;
    home.wait(120, "the service to run on bureau", runs_on_bureau)?;
    let screen = wait_for_status(home, "no standby is ready to run mine")?;
    ensure!(!screen.contains(ANY_MAY_FAIL), "{screen}");

    declare(home, &service("mine:2", ", place: { never: [ salon, cave ] }"))?;
    wait_for_status(home, "✓ maison: mine is running").map(drop)
}
