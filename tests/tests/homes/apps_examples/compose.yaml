services:
  caller:
    image: python:3.11-slim
    init: true
    command: python3 /caller.py
    ports: [ "7000:7000", "7000:7000/udp" ]
    volumes: [ ./caller.py:/caller.py:ro ]
