# WordPress with MariaDB, on port 8080 of every node. In the quick start, demo_web has this port: free it first with
# `docker stack rm demo visitors`.
#
#   openssl rand -hex 20 | docker secret create wordpress_password -
#   docker stack deploy -c wordpress.yaml blog
services:
  db:
    image: mariadb:10.11
    environment:
      MARIADB_RANDOM_ROOT_PASSWORD: 'yes'
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD_FILE: /run/secrets/wordpress_password
    secrets: [wordpress_password]
    volumes: ['db:/var/lib/mysql']
    healthcheck:
      test: [CMD, healthcheck.sh, --connect, --innodb_initialized]
      interval: 5s
      start_period: 5m
    stop_grace_period: 1m

  wordpress:
    image: wordpress:6
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD_FILE: /run/secrets/wordpress_password
    secrets: [wordpress_password]
    volumes: ['site:/var/www/html']
    ports: ['8080:80']

volumes:
  db: {}
  site: {}

secrets:
  wordpress_password:
    external: true
