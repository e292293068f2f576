# A database app: four containers, and a job that creates the tables before PHP starts.
#   curl -d hello http://192.168.1.50:8080/
services:
  web:
    image: nginx:stable
    restart: unless-stopped
    ports: [ "8080:80" ]
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf:ro
    depends_on: [ php ]

  php:
    image: serversideup/php:8.2-fpm
    restart: unless-stopped
    environment: &database
      PGHOST: db
      PGUSER: guestbook
      PGPASSWORD: ${DB_PASSWORD:?}
    volumes:
      - ./src:/var/www/html:ro
    depends_on:
      db: { condition: service_healthy }
      cache: { condition: service_started }
      migrate: { condition: service_completed_successfully }

  migrate:
    image: postgres:15
    restart: "no"
    command: psql --set ON_ERROR_STOP=1 --file /schema.sql
    environment: *database
    volumes:
      - ./schema.sql:/schema.sql:ro
    depends_on:
      db: { condition: service_healthy }

  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_USER: guestbook
      POSTGRES_PASSWORD: ${DB_PASSWORD:?}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: [ CMD, pg_isready, --host, 127.0.0.1, --username, guestbook ]
      interval: 1s
      start_period: 2m

  # Its data are in the image's own VOLUME.
  cache:
    image: redis:7
    restart: unless-stopped
    command: redis-server --appendonly yes --appendfsync always

volumes:
  db:
