services:
  writer:
    image: debian:bookworm-slim
    command: [ sleep, infinity ]
    stop_grace_period: 1s
    environment: { LANG: C.UTF-8 }
    volumes: [ "pages:/pages" ]
volumes:
  pages:
