# An application behind basic authentication, on a network without outbound access. The password is "secret".
services:
  app:
    image: adminer:5
    networks: [internal]
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.routers.admin.rule=Host(`admin.test`)
        - traefik.http.routers.admin.middlewares=auth
        - traefik.http.middlewares.auth.basicauth.users=admin:$$apr1$$V0uFZxr2$$y6r0oSMaNCMsXRWO/VcFz/
        - traefik.http.middlewares.auth.basicauth.usersfile=/run/secrets/users
        - traefik.http.services.admin.loadbalancer.server.port=8080
networks:
  internal: { internal: true }
