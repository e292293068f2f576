services:
  audiobookshelf:
    image: ghcr.io/advplyr/audiobookshelf:latest
    ports:
      - 13378:80
    volumes:
      - audiobooks:/audiobooks
      - podcasts:/podcasts
      - config:/config
      - metadata:/metadata
    environment:
      - TZ=America/Toronto

volumes:
  audiobooks: { size: 100g }
  podcasts: { size: 50g, replication: none }
  config: { size: 1g }
  metadata: { size: 5g }
