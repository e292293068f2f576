services:
  redis:
    image: redis:7
    ports: [ "6379:6379" ]
    volumes: [ "redis:/data" ]

  php:
    image: serversideup/php:8.2-fpm
    user: root
    init: true
    stop_signal: SIGTERM
    command: php -q -S 0.0.0.0:8000 /upload.php
    ports: [ "8000:8000" ]
    volumes: [ "./upload.php:/upload.php:ro", "uploads:/uploads" ]

  ticker:
    image: python:3.11-slim
    init: true
    command: python3 /ticker.py @LISTENER@
    volumes: [ "./ticker.py:/ticker.py:ro", "ticks:/ticks" ]

volumes:
  redis:
  uploads:
  ticks:
