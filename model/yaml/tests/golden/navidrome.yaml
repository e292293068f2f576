services:
  navidrome:
    image: deluan/navidrome:latest
    user: 1000:1000
    ports:
      - "4533:4533"
    restart: unless-stopped
    environment:
      ND_LOGLEVEL: debug
      ND_SCANNER_SCHEDULE: 1h
    volumes:
      - "data:/data"
      - "music:/music:ro"

volumes:
  data: { size: 1g }
  music: { size: 300g, replicas: 2, durability: 1 }
