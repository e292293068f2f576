# The household's app. ../blog_image.py publishes its image.
services:
  web:
    image: 10.0.2.2:5000/blog:latest
    command: [ /bin/sh, /site/serve ]
    restart: unless-stopped
    stop_grace_period: 1s
    ports: [ "8080:80" ]
    volumes:
      - ./site:/site:ro
      - photos:/data

volumes:
  photos:
