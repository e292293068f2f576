# Mail for a family, on three radiators.
#
# Set the passwords first; they are never in this file:
#   thermidor secret set mail/marie
#   thermidor secret set mail/paul
#   thermidor secret set mail/dns
#   thermidor secret set mail/relay
#   thermidor secret set notify
# On the router, forward the TCP ports 25, 80, 443, 465, 587, 993 and 4190 to the address below.
# After `thermidor apply`, `thermidor mail setup example.org` writes and checks the DNS records.

home: maison

address: 192.168.1.50/24          # a free one, outside the router's DHCP range

radiators:
  salon:
    heats: room
    power: 250
    sensor: { http: { url: "http://salon-sensor.lan/state", path: temperature } }
    comfort: { target: 20.0, schedule: { "22:00-06:00": 17.0 } }
  bureau:
    heats: room
    power: 120
    sensor: { file: /run/sensors/bureau }
    comfort: { target: 19.0, schedule: { "08:00-18:00": 20.5 } }
  ballon:
    heats: water
    tank: 200                     # litres
    power: 400
    sensor: { command: { run: [/usr/local/bin/tank-temperature], stale: 10m } }
    comfort: { target: 55.0 }

services:
  mail:
    recipe: mail                  # Postfix and Dovecot: SMTP 25, 465 and 587, IMAP 993
    settings:
      domain: example.org         # its MX record names mail.example.org
      dots_in_folders: true       # allows names such as Dr. Weber
      accounts:
        marie: { password: secret:mail/marie, aliases: [contact, postmaster], quota: 20g }
        paul: { password: secret:mail/paul }
      aliases: { family: [marie, paul] }
      quota: 10g                  # for each account without its own
      certificate: acme           # by Let's Encrypt; this adds the service web
      dkim: true
      spam_filter: true
      sieve: true                 # filters and vacation, on port 4190
      pages: true                 # mail programs set themselves up
      calendars: true             # and contacts
      auto_update: true           # Debian's security updates
      dns: { provider: cloudflare, token: secret:mail/dns }
      relay:                      # only for servers that refuse the home's address
        host: smtp.elsewhere.example:587
        user: marie
        password: secret:mail/relay
        for: refused
        spf: include:spf.elsewhere.example
    volumes: [ "mail:/srv/mail" ] # mailboxes, queue and keys

volumes:
  mail:
    size: 50g
    replicas: 3
    durability: 2                 # with fewer up-to-date replicas `status` warns
    on_degraded: continue

notify:                           # through a server outside the home
  to: [ marie@elsewhere.example ]
  smtp: { host: smtp.elsewhere.example, user: marie, password: secret:notify }
