//! Follows the manual's repair of a Redis whose append-only file ends in zeros, as it can after a power cut.

use anyhow::{Result, ensure};
use thermidor_tests::homes::apps::{
    declare_apps, eventually, form_with_examples, in_part, radiator_of, write_project_file,
};
use thermidor_tests::homes::places::{expect, typed};

const MANUAL: &str = include_str!("../../../docs/guides/apps.md");

const COMPOSE: &str = "services:
  redis:
    image: redis:7
    command: redis-server --appendonly yes
    restart: always
    volumes: [ 'data:/data' ]
volumes:
  data:
";

#[test]
fn redis_gets_its_keys_back_by_the_commands_of_the_manual() -> Result<()> {
    let home = form_with_examples("torn-append", &["salon"])?;
    write_project_file(&home, "wiki/compose.yaml", COMPOSE)?;
    declare_apps(&home, &["wiki: { compose: ./apps/wiki, size: 64m }"])?;
    let salon = radiator_of(&home, "wiki")?;
    let in_redis = |script: &str| eventually(script, || in_part(&home, "wiki", "redis", script));
    in_redis("redis-cli -e set colour red")?;

    in_redis(
        "truncate --size +300 /data/appendonlydir/*.incr.aof; (sleep 1; redis-cli shutdown) >/dev/null 2>&1 &",
    )?;
    eventually("Redis to refuse the file", || {
        let log = home.run_here(&["logs", "wiki/redis"])?;
        ensure!(log.contains("Bad file format"), "{log}");
        Ok(())
    })?;

    let commands = MANUAL.lines().filter_map(|line| line.strip_prefix("    thermidor "));
    let repair = Vec::from_iter(commands.filter(|command| command.contains("wiki/redis")));
    assert_eq!(repair.len(), 3, "{repair:?}");
    for command in repair {
        expect(typed(salon, &Vec::from_iter(command.split(' ')), "y\n")?, true, "")?;
    }
    assert_eq!(in_redis("redis-cli -e get colour")?, "red");
    Ok(())
}
