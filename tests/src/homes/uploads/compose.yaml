services:
  php:
    image: serversideup/php:8.2-fpm
    user: root
    init: true
    stop_signal: SIGTERM
    command: php -q -S 0.0.0.0:8000 /upload.php
    ports: [ "8000:8000" ]
    volumes: [ "./upload.php:/upload.php:ro", "uploads:/uploads" ]

  db:
    image: postgres:15
    profiles: [ database ]
    environment: { POSTGRES_USER: bench, POSTGRES_PASSWORD: warm, PGUSER: bench, PGPASSWORD: warm, PGHOST: 127.0.0.1 }
    volumes: [ "db:/var/lib/postgresql/data" ]

volumes:
  uploads:
  db:
