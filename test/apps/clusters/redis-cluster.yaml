x-member: &member
  image: redis:7
  restart: always
  command: --cluster-enabled yes --appendonly yes --appendfsync always
  environment:
    VERSION: ${VERSION}
  healthcheck:
    test: [CMD, redis-cli, ping]
    interval: 3s

services:
  one: { <<: *member, volumes: [one:/data] }
  two: { <<: *member, volumes: [two:/data] }
  three: { <<: *member, volumes: [three:/data] }
  create:
    image: redis:7
    restart: 'no'
    command: >-
      sh -c "redis-cli -h one cluster info | grep -q cluster_known_nodes:3 ||
      redis-cli --cluster create one:6379 two:6379 three:6379 --cluster-yes"
    depends_on:
      one: { condition: service_healthy }
      two: { condition: service_healthy }
      three: { condition: service_healthy }

volumes:
  one:
  two:
  three:
