services:
  agent:
    image: ops/agent:0.9
    deploy:
      mode: global
  mail:
    image: ops/agent:0.9
    deploy:
      replicas: 2
