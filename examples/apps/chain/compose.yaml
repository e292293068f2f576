# A pruned Bitcoin node. Checking the chain is work that can wait for a cold room: give it `heat: elastic`.
services:
  node:
    image: bitcoin/bitcoin:latest
    restart: unless-stopped
    command: -printtoconsole -prune=10000
    stop_grace_period: 2m
    ports: [ "8333:8333" ]
    volumes:
      - chain:/home/bitcoin/.bitcoin

volumes:
  chain:
