services:
  redis:
    image: redis:7
    ports: [ "6379:6379" ]
    volumes: [ "redis:/data" ]

  uploads:
    image: python:3.11-slim
    init: true
    command: python3 /server.py
    ports: [ "8000:8000" ]
    volumes: [ "./server.py:/server.py:ro", "uploads:/data" ]

  ticker:
    image: python:3.11-slim
    init: true
    command: python3 /ticker.py @LISTENER@
    volumes: [ "./ticker.py:/ticker.py:ro", "ticks:/ticks" ]

volumes:
  redis:
  uploads:
  ticks:
