# A home of three with the Compose projects in apps/. See docs/guides/apps.md.
# First: `thermidor secret set guestbook-db`

home: maison
address: 192.168.1.50/24

radiators:
  salon: { heats: room, power: 250, sensor: { file: /run/sensors/salon }, comfort: { target: 20 } }
  bureau: { heats: room, power: 250, sensor: { file: /run/sensors/bureau }, comfort: { target: 19 } }
  chambre: { heats: room, power: 250, sensor: { file: /run/sensors/chambre }, comfort: { target: 18 } }

apps:
  site: ./apps/site                 # a folder with a Compose file
  dns: ./apps/dns/compose.yaml      # or the file
  broker: { compose: ./apps/broker, size: 1g }
  guestbook:
    compose: ./apps/guestbook
    environment: { DB_PASSWORD: "secret:guestbook-db" }
  zigbee:
    compose: ./apps/zigbee
    environment: { STICK: /dev/serial/by-id/usb-your-stick }
  chain:
    compose: ./apps/chain
    replication: none               # the chain can be fetched again
    heat: elastic
