# The project of the quick start. In this directory, `essaim compose up -d` builds it and deploys it.
services:
  web:
    build: .
    ports: ['8082:80']
    deploy:
      replicas: 3
