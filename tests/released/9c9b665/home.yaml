home: maison
address: 10.77.0.50/24
radiators:
  salon:
    heats: room
    power: 250
    sensor: { file: { path: /run/temperature, stale: 10m } }
    comfort: { target: 20, schedule: { "22:00-06:00": 17 } }
  bureau: { heats: room, power: 250 }
  grenier: { heats: water, tank: 200, power: 1000 }
placement: { move_gain_w: 80, minimum_stay: 1h, moves_per_day: 4 }
services:
  notes:
    image: debian:bookworm-slim
    command: [ sleep, infinity ]
    environment: { TOKEN: "secret:notes/token", LANG: C.UTF-8 }
    volumes: [ "notes:/data" ]
    mem_limit: 64m
    stop_grace_period: 1s
    backup: { every: 12h, to: [ alpes ], drill: never, retry: 5s }
  mail:
    recipe: mail
    settings:
      domain: example.org
      accounts: { marie: { password: "secret:mail/marie", aliases: [ contact ] } }
    volumes: [ mail ]
    place: { only: [ grenier ] }
  site:
    image: example.org/site:1
    ports: [ "8080:80" ]
    healthcheck: { test: "true", interval: 30s }
    heat: elastic
    place: { only: [ grenier ] }
volumes:
  notes: { size: 32m, replicas: 2, durability: 1, on_degraded: continue }
  mail: { size: 32m }
