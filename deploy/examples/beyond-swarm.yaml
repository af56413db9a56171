# Stack features that Docker's swarm mode does not have. docs/reference/compose.md explains them.
# Deploy with `essaim stack deploy --compose-file beyond-swarm.yaml tour`.
services:
  migrate:
    image: ${IMAGE:-essaim/demo:1}
    command: [sleep, '1']
    deploy: { mode: replicated-job, replicas: 1 }

  database:
    image: ${IMAGE:-essaim/demo:1}
    # The first check fails, and the second succeeds.
    healthcheck: { test: 'test -e /tmp/ok || { : > /tmp/ok; false; }', interval: 500ms, retries: 10 }

  web:
    image: ${IMAGE:-essaim/demo:1}
    depends_on:
      migrate: { condition: service_completed_successfully }
      database: { condition: service_healthy }
    configs: [motd]
    devices: ['/dev/full:/dev/whole:rw']
    shm_size: 8m
    pid: host
    ipc: private
    security_opt: ['no-new-privileges:true']

  debug:
    image: ${IMAGE:-essaim/demo:1}
    privileged: true
    profiles: [debug]

configs:
  motd: { content: '${MOTD:-hello}' }
