# The stack of the quick start: three web servers behind one port, which is open on every node.
version: '3.9'

services:
  web:
    image: essaim/demo:1
    environment:
      TASK: '{{.Task.Name}}'
      NODE: '{{.Node.Hostname}}'
    ports:
      - '8080:80'
    networks: [front]
    deploy:
      replicas: 3
      # After `essaim http enable`, port 80 of every node serves this host name.
      labels:
        traefik.enable: 'true'
        traefik.http.routers.demo.rule: Host(`demo.example.org`)
      update_config:
        order: start-first
        parallelism: 1
      resources:
        limits:
          memory: 64M

networks:
  front:
    driver: overlay
    attachable: true
