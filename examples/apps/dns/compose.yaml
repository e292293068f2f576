# DNS for the house. Let the router hand out the home's floating address as the DNS server.
services:
  pihole:
    image: pihole/pihole:latest
    restart: unless-stopped
    ports:
      - "53:53/tcp"
      - "53:53/udp"
      - "8053:80/tcp"
    environment:
      FTLCONF_dns_listeningMode: all
      FTLCONF_misc_etc_dnsmasq_d: "true"
    volumes:
      - ./etc-pihole:/etc/pihole
      - ./dnsmasq.d:/etc/dnsmasq.d:ro
