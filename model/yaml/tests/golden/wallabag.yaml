services:
  wallabag:
    image: wallabag/wallabag:2.6
    environment:
      - SYMFONY__ENV__DATABASE_DRIVER=pdo_sqlite
      - SYMFONY__ENV__DOMAIN_NAME=https://read.example.org
      - SYMFONY__ENV__SECRET=secret:wallabag/session
    ports:
      - "8085:80"
    volumes:
      - images:/var/www/wallabag/web/assets/images
      - data:/var/www/wallabag/data
    healthcheck:
      test: ["CMD", "wget", "--no-verbose", "--tries=1", "--spider", "http://localhost/api/info"]
      interval: 1m
      timeout: 3s

volumes:
  images: { size: 5g }
  data: { size: 1g }
