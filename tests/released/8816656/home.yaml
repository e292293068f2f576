home: maison
address: 10.77.0.50/24
radiators:
  salon:
    heats: room
    power: 250
    sensor: { file: { path: /run/temperature, stale: 10m } }
    comfort: { target: 20, schedule: { "22:00-06:00": 17 } }
  bureau: { heats: room, power: 250 }
  cave: { heats: room, power: 250 }
  grenier: { heats: water, tank: 200, power: 1000 }
placement: { move_gain_w: 80, minimum_stay: 1h, moves_per_day: 4 }
volumes:
  notes: { size: 32m, replicas: 3, durability: 1, on_degraded: continue }
  mail: { size: 256m, replicas: 3, durability: 1, on_degraded: continue }
services:
  notes:
    image: debian:bookworm-slim
    command: [ sleep, infinity ]
    environment: { TOKEN: "secret:notes/token", IMAGE: "debian:bookworm-slim" }
    volumes: [ "notes:/data" ]
    mem_limit: 64m
    stop_grace_period: 1s
    backup: { every: 12h, to: [ alpes ], drill: never, retry: 5s }
  mail:
    recipe: mail
    settings:
      domain: maison.example
      accounts: { marie: { password: "secret:mail/marie", aliases: [ contact ] } }
    volumes: [ "mail:/srv/mail" ]
    backup: { every: 12h, to: [ alpes ], drill: never, retry: 5s }
  site:
    image: example.org/site:1
    ports: [ "8080:80" ]
    healthcheck: { test: "true", interval: 30s }
    heat: elastic
    place: { only: [ grenier ] }
  welcome: { build: welcome, stop_grace_period: 1s }
