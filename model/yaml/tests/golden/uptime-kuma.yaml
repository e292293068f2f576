services:
  uptime-kuma:
    image: louislam/uptime-kuma:2
    restart: unless-stopped
    volumes:
      - kuma:/app/data
    ports:
      # HOST:CONTAINER
      - "3001:3001"

volumes:
  kuma: { size: 4g, on_degraded: stop }
