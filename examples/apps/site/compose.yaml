# A static site. Changed pages arrive with the next `thermidor apply`.
services:
  nginx:
    image: nginx:stable
    restart: unless-stopped
    ports: [ "8081:80" ]
    volumes:
      - ./html:/usr/share/nginx/html:ro
