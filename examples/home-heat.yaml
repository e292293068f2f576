# A house that is heated by its computers: five rooms and a hot-water tank. `thermidor simulate` runs a year of it.
#
# The rooms' losses are computed from the geometry of a French RT2012 house in BOPTEST (ibpsa/project1-boptest); their
# capacities are ISO 13790's 165 kJ/K for each m². Sun, gains, powers and prices are examples: put in your own.
#
# Set the secrets first:
#   thermidor secret set mqtt
#   thermidor secret set mail/marie
#   thermidor secret set boinc-url
#   thermidor secret set boinc-key

home: maison

address: 192.168.1.50/24

mqtt: { host: broker.lan, user: thermidor, password: secret:mqtt, home_assistant: true }

outdoor: { mqtt: zigbee2mqtt/garden }

energy:
  price: { usual: 0.25, "22:00-06:00": 0.18 }   # euros for a kWh
  co2: 60                                       # g/kWh

filler:                           # what makes the heat that the steady services don't, in this order
  - search
  - { recipe: boinc, settings: { project: secret:boinc-url, key: secret:boinc-key } }
  - load

radiators:
  living:
    heats: room
    power: 1000
    idle: 10
    quiet: { "22:00-07:00": 500 }
    sensor: { mqtt: zigbee2mqtt/living }
    comfort: { target: 20, schedule: { "22:00-07:00": 17 } }
    air: { window: { mqtt: zigbee2mqtt/living-window } }
    element: { power: 1000, mqtt: { topic: cmnd/living-heater/POWER }, timer: true }   # PulseTime is set in the plug
    room: { loss_w_per_k: 60, capacity_kj_per_k: 5000, sun: 2, gains: 120 }
  bedroom:
    heats: room
    power: 500
    idle: 10
    quiet: { "22:00-07:00": 400 }
    sensor: { mqtt: zigbee2mqtt/bedroom }
    comfort: { target: 18, schedule: { "22:00-07:00": 17 } }
    room: { loss_w_per_k: 25, capacity_kj_per_k: 2360, sun: 0.6, gains: 40 }
  child:
    heats: room
    power: 400
    idle: 10
    quiet: { "20:00-07:00": 320 }
    sensor: { mqtt: zigbee2mqtt/child }
    comfort: { target: 19, schedule: { "20:00-07:00": 17 } }
    room: { loss_w_per_k: 18, capacity_kj_per_k: 1630, sun: 0.6, gains: 40 }
  study:
    heats: room
    power: 400
    idle: 10
    sensor: { mqtt: zigbee2mqtt/study }
    comfort: { target: 19, schedule: { "19:00-08:00": 17 } }
    room: { loss_w_per_k: 17, capacity_kj_per_k: 1850, sun: 0.6, gains: 40 }
  bath:
    heats: room
    power: 150
    idle: 10
    sensor: { mqtt: zigbee2mqtt/bath }
    comfort: { target: 21, schedule: { "09:00-18:00": 18, "22:00-07:00": 18 } }
    room: { loss_w_per_k: 6, capacity_kj_per_k: 1070, sun: 0.2, gains: 15 }
  tank:
    heats: water
    tank: 200                     # litres
    power: 400
    idle: 10
    socket: 2300
    sensor: { mqtt: { topic: tele/tank/SENSOR, path: DS18B20.Temperature, stale: 15m } }
    element: { power: 1500, mqtt: cmnd/tank/POWER, timer: true }
    comfort: { target: 55, minimum: 45, disinfect: 168h }
    room: { loss_w_per_k: 2, capacity_kj_per_k: 837 }

services:
  mail:
    recipe: mail
    settings:
      domain: example.org
      dots_in_folders: true
      accounts:
        marie: { password: secret:mail/marie }
    volumes: [ mail ]
  search:
    recipe: yacy
    heat: elastic                 # it works as fast as its room wants heat
    volumes: [ index ]

volumes:
  mail: { size: 50g }
  index: { size: 100g, replicas: 2 }
