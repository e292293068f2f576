# Five rooms and a tank, to try `thermidor simulate` with weather/mannheim.csv.
home: maison
mqtt: broker.lan
outdoor: { mqtt: zigbee2mqtt/outdoor }
energy:
  price: { usual: 0.25, "22:00-06:00": 0.18 }
filler: [ batch, load ]

radiators:
  salon:
    heats: room
    power: 500
    idle: 10
    element: { power: 1500, mqtt: { topic: cmnd/salon/POWER, on: "ON", off: "OFF" }, timer: true }
    sensor: { mqtt: zigbee2mqtt/salon }
    comfort: { target: 20, schedule: { "22:00-07:00": 17 } }
    room: { loss_w_per_k: 60, capacity_kj_per_k: 5000, sun: 1.5, gains: 120 }
  bureau:
    heats: room
    power: 500
    idle: 10
    sensor: { mqtt: zigbee2mqtt/bureau }
    comfort: { target: 19, schedule: { "19:00-08:00": 17 } }
  chambre:
    heats: room
    power: 500
    idle: 10
    quiet: { "22:00-07:00": 150 }
    sensor: { mqtt: zigbee2mqtt/chambre }
    comfort: { target: 18, schedule: { "22:00-07:00": 16 } }
  grenier:
    heats: room
    power: 400
    idle: 10
    sensor: { mqtt: zigbee2mqtt/grenier }
    comfort: { target: 18 }
  bain:
    heats: room
    power: 200
    idle: 5
    sensor: { mqtt: zigbee2mqtt/bain }
    comfort: { target: 21 }
    room: { loss_w_per_k: 6, capacity_kj_per_k: 1100, sun: 0.1, gains: 15 }
  cave:
    heats: water
    tank: 200
    power: 400
    idle: 10
    element: { power: 2000, mqtt: { topic: cmnd/cave/POWER, on: "ON", off: "OFF" }, timer: true }
    sensor: { mqtt: zigbee2mqtt/cave }
    comfort: { target: 55 }

services:
  mail:
    recipe: mail
    settings:
      domain: example.org
      accounts: { marie: { password: "secret:mail/marie" } }
    volumes: [ "mail:/srv/mail" ]
  wiki:
    image: dokuwiki/dokuwiki:stable
    ports: [ "8080:8080" ]
    volumes: [ "wiki:/storage" ]
  batch:
    image: example/batch:1
    heat: elastic

volumes:
  mail: { size: 20g }
  wiki: { size: 2g }
