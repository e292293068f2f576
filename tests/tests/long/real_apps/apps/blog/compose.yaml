# It has no `depends_on`, so Apache listens before MariaDB does.
services:
  wordpress:
    image: debian/wordpress:12
    restart: always
    ports: [ "8080:80" ]
    volumes:
      - ./config:/etc/wordpress
  db:
    image: debian/mariadb:12
    environment: { MOTTO: "${MOTTO}" }
    restart: always
    volumes:
      - db:/var/lib/mysql
volumes:
  db:
