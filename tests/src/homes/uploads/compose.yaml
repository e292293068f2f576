services:
  server:
    image: python:3.11-slim
    init: true
    command: python3 /server.py
    ports: [ "8000:8000" ]
    volumes: [ "./server.py:/server.py:ro", "data:/data" ]

volumes:
  data:
