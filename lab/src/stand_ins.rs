//! Stand-ins for the images that `examples/apps/` names: one image of Debian's packages under all their names.

use crate::images::{BuildSource, Image};
use thermidor_services::recipe::web::web_image;

const PROGRAMS_IMAGE: &str = "thermidor/stand-ins:1";

/// Each name with the lines of a Dockerfile that make the image behave like the real one.
const NAMES: [(&str, &str); 9] = [
    (
        "postgres:15",
        r#"ENV PGDATA=/var/lib/postgresql/data
VOLUME /var/lib/postgresql/data
STOPSIGNAL SIGINT
ENTRYPOINT ["stand-in", "postgres"]
CMD ["postgres"]"#,
    ),
    (
        "redis:7",
        r#"VOLUME /data
WORKDIR /data
ENTRYPOINT ["stand-in", "redis"]
CMD ["redis-server"]"#,
    ),
    (
        "nginx:stable",
        r#"STOPSIGNAL SIGQUIT
CMD ["nginx", "-g", "daemon off;"]"#,
    ),
    (
        "serversideup/php:8.2-fpm",
        r#"USER www-data
STOPSIGNAL SIGQUIT
CMD ["php-fpm8.4", "--nodaemonize", "--force-stderr", "--fpm-config", "/etc/php-fpm.conf"]"#,
    ),
    (
        "pihole/pihole:latest",
        r#"CMD ["dnsmasq", "--keep-in-foreground", "--user=root", "--no-resolv", "--conf-dir=/etc/dnsmasq.d", "--log-facility=-"]"#,
    ),
    (
        "eclipse-mosquitto:2",
        r#"VOLUME /mosquitto/data /mosquitto/log
ENTRYPOINT ["stand-in", "mosquitto"]
CMD ["mosquitto", "-c", "/mosquitto/config/mosquitto.conf"]"#,
    ),
    ("koenkk/zigbee2mqtt:latest", r#"ENTRYPOINT ["stand-in", "zigbee"]"#),
    ("bitcoin/bitcoin:latest", r#"ENTRYPOINT ["stand-in", "chain"]"#),
    ("python:3.11-slim", r#"CMD ["python3"]"#),
];

/// The image with the programs, then one for each name, and the web server.
pub fn stand_ins() -> Vec<Image> {
    let dockerfile = include_str!("../images/stand-ins.dockerfile");
    let programs = Image::with_program(PROGRAMS_IMAGE, dockerfile, include_str!("../images/stand-in.sh"));
    let named = NAMES.map(|(name, lines)| Image {
        tag: name.to_owned(),
        context: BuildSource::Dockerfile(format!("FROM {PROGRAMS_IMAGE}\n{lines}\n")),
    });
    std::iter::once(programs).chain(named).chain(Image::of_recipe(web_image())).collect()
}
