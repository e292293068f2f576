services:
  dokuwiki:
    image: dokuwiki/dokuwiki:stable
    user: "1000:1000"
    ports:
      - "8080:8080"
    volumes:
      - type: volume
        source: storage
        target: /storage
    environment:
      PHP_TIMEZONE: Europe/Berlin
      PHP_UPLOADLIMIT: 128M

volumes:
  storage:
    name: dokuwiki-storage
