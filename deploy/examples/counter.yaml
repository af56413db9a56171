# The service with data of the quick start: it counts its visits in a file of a volume.
version: '3.9'

services:
  app:
    image: essaim/demo:1
    command: ['sh', '-c', 'trap "exit 0" TERM; httpd -f -p 80 -h /counter & wait']
    environment:
      NODE: '{{.Node.Hostname}}'
    ports:
      - '8081:80'
    volumes:
      - visits:/data
    deploy:
      placement:
        constraints: [node.role == worker]

volumes:
  visits:
