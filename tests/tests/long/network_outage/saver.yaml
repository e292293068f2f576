# It needs ten seconds to save.
services:
  web:
    image: python:3.11-slim
    restart: always
    stop_grace_period: 25s
    command:
      - sh
      - -c
      - trap 'for _ in `seq 40`; do sleep 0.25; done; touch /data/saved; exit' TERM; sleep infinity & wait
    volumes: [ "data:/data" ]

volumes:
  data:
