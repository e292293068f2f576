# A peer of the YaCy search engine. With `heat: elastic` it crawls only while its room wants heat.

home: maison

radiators:
  salon: { heats: room, power: 250, sensor: { file: /run/sensors/salon }, comfort: { target: 20 } }
  bureau: { heats: room, power: 120, sensor: { file: /run/sensors/bureau }, comfort: { target: 19 } }

services:
  search:
    recipe: yacy                  # http://ADDRESS:8090
    settings:
      network: freeworld
      sites:
        - https://www.debian.org/doc/
        - { url: "https://lwn.net/", depth: 1, every: 12h }
      contribute: true            # crawl for other peers, too
      heap: 1g
      password: secret:search     # of the login admin; set it with `thermidor secret set search`
    heat: elastic
    volumes: [ "index:/opt/yacy_search_server/DATA" ]
    stop_grace_period: 90s        # a large index takes long to write; 60s by default

volumes:
  index: { size: 100g, replicas: 2 }
