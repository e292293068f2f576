services:
  dokuwiki:
    image: debian/dokuwiki:12
    restart: unless-stopped
    ports: [ "8081:80" ]
    volumes:
      - ./local.php:/etc/dokuwiki/local.php
      - data:/var/lib/dokuwiki/data
volumes:
  data:
