services:
  grocy:
    image: lscr.io/linuxserver/grocy:latest
    container_name: grocy
    environment:
      - PUID=1000
      - PGID=1000
      - TZ=Etc/UTC
    volumes:
      - grocy:/config
    ports:
      - 9283:80
    restart: unless-stopped
    labels:
      - com.example.reader=household

volumes:
  grocy: { size: 2g }
