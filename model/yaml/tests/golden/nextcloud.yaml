# One container, SQLite inside of its data.
services:
  nextcloud:
    image: nextcloud:30-apache
    restart: always
    ports:
      - 8080:80
    environment:
      - NEXTCLOUD_ADMIN_USER=admin
      - NEXTCLOUD_ADMIN_PASSWORD=${NEXTCLOUD_ADMIN_PASSWORD:-change-me}
      - NEXTCLOUD_TRUSTED_DOMAINS=cloud.example.org
      - PHP_MEMORY_LIMIT=512M
    volumes:
      - nextcloud:/var/www/html
    stop_grace_period: 1m30s
    mem_limit: 1g

volumes:
  nextcloud:
    size: 200g
    replicas: 2
