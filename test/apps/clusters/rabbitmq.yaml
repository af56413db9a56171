# RabbitMQ keeps its queues in a directory that is named after its host.
services:
  one:
    image: rabbitmq:3
    restart: always
    environment:
      VERSION: ${VERSION}
    healthcheck:
      test: gosu rabbitmq rabbitmq-diagnostics -q check_port_connectivity
      interval: 15s
    volumes: [one:/var/lib/rabbitmq]

volumes:
  one:
