services:
  agent:
    image: ops/agent:0.9
    deploy:
      mode: global
  mail:
    image: ops/agent:0.9
    volumes: ['spool:/data']
    deploy:
      placement: { constraints: [node.hostname == lyon-1] }

volumes:
  spool:
