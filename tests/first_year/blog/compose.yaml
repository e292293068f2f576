# The household's app. The test copies the machine's busybox into ./site.
services:
  web:
    image: debian:trixie-slim
    command: [ /site/busybox, httpd, -f, -h, /site ]
    restart: unless-stopped
    stop_grace_period: 1s
    ports: [ "8080:80" ]
    volumes:
      - ./site:/site:ro
      - posts:/posts

volumes:
  posts:
