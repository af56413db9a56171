# An API whose versions are different services below one host.
services:
  old:
    image: example/api:1
    deploy:
      labels:
        - traefik.http.routers.old.rule=Host(`api.test`)
        - traefik.http.services.old.loadbalancer.server.port=8000
  new:
    image: example/api:2
    deploy:
      labels:
        - traefik.http.routers.new.rule=Host(`api.test`) && PathPrefix(`/v2`)
        - traefik.http.routers.new.middlewares=strip
        - traefik.http.middlewares.strip.stripprefix.prefixes=/v2
        - traefik.http.services.new.loadbalancer.server.port=8000
