services:
  radicale:
    image: debian/radicale:12
    restart: unless-stopped
    ports: [ "5232:5232" ]
    volumes:
      - ./config:/etc/radicale
      - data:/var/lib/radicale
volumes:
  data:
